/**
 * Shifts wall clocks by preloading libfaketime, which reads each node's offset from a file. As with an NTP step, the
 * monotonic clock is unaffected.
 */
import { spawnSync } from 'node:child_process';
import { existsSync, readdirSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { NodeLaunch } from './process-cluster.ts';

const LIBRARY = 'libfaketime.so.1';
/** Where distributions put it: /usr/lib/x86_64-linux-gnu/faketime, /usr/lib64/faketime, … */
const ROOTS = ['/usr/lib', '/usr/lib64', '/usr/local/lib'];

const HOUR_MS = 3_600_000;
const TRIAL_LIMIT_MS = 30_000;

/** The loader skips a library that it cannot load, so only a trial shows that a clock fault would have an effect. */
function shiftsClock(library: string): boolean {
  const env = { LD_PRELOAD: library, FAKETIME: '+2h', FAKETIME_DONT_FAKE_MONOTONIC: '1' };
  const { stdout } = spawnSync(process.execPath, ['--print', 'Date.now()'], { env, timeout: TRIAL_LIMIT_MS });
  return Number(stdout) > Date.now() + HOUR_MS;
}

/** Returns the path of a library that works, or null. `QUORATE_CHAOS_FAKETIME` overrides the search. */
export function findFaketime(env: NodeJS.ProcessEnv = process.env): string | null {
  const named = env['QUORATE_CHAOS_FAKETIME'];
  if (named !== undefined) return shiftsClock(named) ? named : null;
  for (const root of ROOTS.filter((path) => existsSync(path))) {
    for (const place of ['', ...readdirSync(root)]) {
      const path = join(root, place, 'faketime', LIBRARY);
      if (existsSync(path) && shiftsClock(path)) return path;
    }
  }
  return null;
}

export class FakeClocks {
  readonly #library: string;
  readonly #directory: string;

  constructor(library: string, directory: string) {
    this.#library = library;
    this.#directory = directory;
  }

  /**
   * Replaces the node's offset file in one step. The node reads that file whenever it reads the clock, and libfaketime
   * 0.9.11 and later end the process if the file is empty.
   */
  set(id: string, offsetSeconds: number): void {
    const file = this.#fileOf(id);
    writeFileSync(`${file}.new`, `${offsetSeconds < 0 ? '' : '+'}${offsetSeconds}\n`);
    renameSync(`${file}.new`, file);
  }

  launch(id: string): NodeLaunch {
    if (!existsSync(this.#fileOf(id))) this.set(id, 0);
    return {
      environment: {
        LD_PRELOAD: this.#library,
        FAKETIME_TIMESTAMP_FILE: this.#fileOf(id),
        FAKETIME_NO_CACHE: '1',
        FAKETIME_DONT_FAKE_MONOTONIC: '1',
        // Otherwise timed waits return immediately and the WAL thread spins.
        FAKETIME_FORCE_MONOTONIC_FIX: '0',
      },
    };
  }

  /** Deletes the shared memory and the semaphore that libfaketime leaves behind when its process is killed. */
  cleanUpAfter(pid: number): void {
    for (const name of [`faketime_shm_${pid}`, `sem.faketime_sem_${pid}`]) rmSync(`/dev/shm/${name}`, { force: true });
  }

  #fileOf(id: string): string {
    return join(this.#directory, `${id}.offset`);
  }
}
