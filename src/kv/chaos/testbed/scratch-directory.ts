/**
 * The temporary directory of a run, and the process that cleans up after it.
 *
 * A node exits when the harness does, but a paused node cannot, and nothing in this process runs after a SIGKILL. A
 * small shell therefore reads the nodes' process ids from a pipe. When the pipe closes, for whatever reason, it kills the
 * nodes and deletes their files.
 */
import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { InputError } from '../support/input-error.ts';

/**
 * Expects the directory in `$1` and the process ids in `$pids`. Data directories and their devices are two levels down.
 * A device is thawed first, because a node that waits for it cannot exit. A node's workers are in its process group.
 */
const CLEAN_UP = `
for device in "$1"/*/*.device; do PATH="$PATH:/usr/sbin:/sbin" fsfreeze --unfreeze "$device"; done
for pid in $pids; do kill -9 "-$pid" "$pid"; rm -f "/dev/shm/faketime_shm_$pid" "/dev/shm/sem.faketime_sem_$pid"; done
for data in "$1"/*/*/; do [ ! -d "$data" ] || umount -l "$data"; done
rm -rf "$1" || { sleep 1; rm -rf "$1"; }`;

function createDirectory(): string {
  try {
    return mkdtempSync(join(resolve(tmpdir()), 'quorate-chaos-'));
  } catch (error) {
    throw new InputError(
      `cannot create a temporary directory (${(error as Error).message}); set TMPDIR to another one`,
    );
  }
}

export class ScratchDirectory {
  readonly path = createDirectory();
  readonly #cleaner: ChildProcess;
  readonly #exited: Promise<unknown>;
  #pids = '';
  /** A forced exit cleans up itself, so that nothing is left by the time that the shell prompt returns. */
  readonly #onExit = (): void => {
    this.#cleaner.kill('SIGKILL');
    spawnSync('sh', ['-c', `pids=$2${CLEAN_UP}`, 'sh', this.path, this.#pids], { stdio: 'ignore' });
  };

  /** @throws InputError if the system's temporary directory cannot be written */
  constructor() {
    const script = `while read -r line; do pids=$line; done${CLEAN_UP}`;
    // Detached, so that a signal to the process group does not end the shell too.
    this.#cleaner = spawn('sh', ['-c', script, 'sh', this.path], {
      detached: true,
      stdio: ['pipe', 'ignore', 'ignore'],
    });
    this.#cleaner.stdin!.on('error', () => undefined);
    this.#exited = once(this.#cleaner, 'exit');
    process.once('exit', this.#onExit);
  }

  /** Call whenever a node starts or exits, because the id of a process that has exited can be reused. */
  setProcesses(pids: readonly number[]): void {
    this.#pids = pids.join(' ');
    this.#cleaner.stdin!.write(`${this.#pids}\n`);
  }

  /** Kills the remaining processes and deletes the directory. */
  async close(): Promise<void> {
    this.#cleaner.stdin!.end();
    await this.#exited;
    process.off('exit', this.#onExit);
  }
}
