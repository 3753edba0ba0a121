/** Mounts data directories on small tmpfs volumes that can be filled. Needs the run's private mount namespace. */
import { closeSync, openSync, rmSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import { command, succeeds } from '../network/commands.js';

const SIZE_MIB = 256;
const BALLAST = 'ballast';
const BLOCK = Buffer.alloc(1024 * 1024);

export class SmallDisks {
  readonly #mounted = new Set<string>();

  mount(directory: string): void {
    command('mount', '-t', 'tmpfs', '-o', `size=${SIZE_MIB}m,mode=0700`, 'quorate-chaos', directory);
    this.#mounted.add(directory);
  }

  unmount(directory: string): void {
    command('umount', directory);
    this.#mounted.delete(directory);
  }

  fill(directory: string): void {
    const file = openSync(join(directory, BALLAST), 'a');
    try {
      // Halve the block size until even small writes fail.
      for (let size = BLOCK.length; size >= 512; ) {
        if (!written(file, size)) size >>= 1;
      }
    } finally {
      closeSync(file);
    }
  }

  free(directory: string): void {
    rmSync(join(directory, BALLAST), { force: true });
  }

  close(): void {
    for (const directory of this.#mounted) succeeds('umount', directory);
    this.#mounted.clear();
  }
}

function written(file: number, size: number): boolean {
  try {
    return writeSync(file, BLOCK, 0, size) === size;
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOSPC') return false;
    throw error;
  }
}
