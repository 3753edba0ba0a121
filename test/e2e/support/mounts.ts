/** Small file systems in a private mount namespace, which requires root. */
import { type ChildProcess, execFileSync, spawn, spawnSync } from 'node:child_process';
import { appendFileSync } from 'node:fs';
import { isDiskFull } from '../../../src/raft/index.ts';

export const MAY_MOUNT = spawnSync('unshare', ['-m', 'mount', '-t', 'tmpfs', 'probe', '/mnt']).status === 0;

if (!MAY_MOUNT) console.warn('skipping full-disk tests: no permission to mount a tmpfs');

const BLOCK = Buffer.alloc(1024 * 1024);

/** Appends to the file until not a byte is free. */
export function fillDisk(file: string): void {
  try {
    for (;;) appendFileSync(file, BLOCK);
  } catch (error) {
    if (!isDiskFull(error)) throw error;
  }
}

export class PrivateMounts {
  /** Keeps the namespace alive. It exits when its input is closed, so it cannot outlive this process. */
  #holder: ChildProcess | null = null;

  /** Runs a command inside the namespace. */
  get prefix(): string[] {
    if (this.#holder === null) {
      this.#holder = spawn('unshare', ['-m', 'cat']);
      const wait = `until [ "$(cat /proc/${this.#holder.pid}/comm)" = cat ]; do sleep 0.01; done`;
      execFileSync('sh', ['-c', wait], { timeout: 30_000 });
    }
    return ['nsenter', '-m', '-t', String(this.#holder.pid)];
  }

  /** @param options those of tmpfs, such as `size=64m` */
  mount(directory: string, options: string): void {
    const [command, ...args] = [...this.prefix, 'mount', '-t', 'tmpfs', '-o', options, 'disk', directory];
    execFileSync(command!, args);
  }

  /** The path of a mounted directory from outside the namespace. */
  pathOf(directory: string): string {
    return `/proc/${this.#holder!.pid}/root${directory}`;
  }

  close(): void {
    this.#holder?.kill('SIGKILL');
    this.#holder = null;
  }
}
