/**
 * Gives each node a small file system of its own, which can be filled or lose its power. Needs the run's private mount
 * namespace.
 */

import { closeSync, mkdirSync, openSync, rmSync, truncateSync, writeFileSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import { statVolumeBlocking } from '../../../file-system.js';
import { command, succeeds } from '../support/commands.js';

/** `ext4` is an image on a loop device. A `tmpfs` has no device, so it cannot lose unsynced writes. */
export type DiskKind = 'ext4' | 'tmpfs';

const MIB = 1024 * 1024;
const BALLAST = 'ballast';
const BLOCK = Buffer.alloc(MIB);
/** The ioctl `FS_IOC_SHUTDOWN` with the flag `NOLOGFLUSH`, which is what `xfs_io -c shutdown` sends. */
const PERL_SHUTDOWN =
  'open(my $dir, "<", $ARGV[0]) or die $!; my $flags = pack("L", 2); ioctl($dir, 0x8004587D, $flags) or die $!';

const imageOf = (directory: string): string => `${directory}.img`;

export class Disks {
  readonly #kind: DiskKind;
  readonly #sizeBytes: number;
  readonly #mounted = new Set<string>();

  constructor(kind: DiskKind, sizeBytes: number) {
    this.#kind = kind;
    this.#sizeBytes = sizeBytes;
  }

  /** Tries a power cut on a small disk in `parent`. Returns why that has failed, or null if it works. */
  static tryPowerCut(parent: string): string | null {
    const [disks, directory] = [new Disks('ext4', 16 * MIB), join(parent, 'probe')];
    try {
      mkdirSync(directory);
      disks.create(directory);
      disks.cutPower(directory);
      return null;
    } catch (error) {
      return (error as Error).message.split('\n')[0]!;
    } finally {
      disks.remove(directory);
      rmSync(directory, { recursive: true, force: true });
    }
  }

  /** Mounts an empty file system on the directory. */
  create(directory: string): void {
    if (this.#kind === 'tmpfs') return this.#mount(directory);
    writeFileSync(imageOf(directory), '');
    truncateSync(imageOf(directory), this.#sizeBytes);
    // Without blocks reserved for root, so that a node sees the same free space as any other user.
    command('mkfs.ext4', '-q', '-F', '-m', '0', '-b', '4096', imageOf(directory));
    this.#mount(directory);
    rmSync(join(directory, 'lost+found'), { recursive: true });
  }

  #mount(directory: string): void {
    // The image is sparse, and `noinit_itable` keeps the kernel from filling in its inode tables.
    if (this.#kind === 'ext4') command('mount', '-o', 'loop,noinit_itable', imageOf(directory), directory);
    else command('mount', '-t', 'tmpfs', '-o', `size=${this.#sizeBytes},mode=0700`, 'quorate-chaos', directory);
    this.#mounted.add(directory);
  }

  /** Unmounts the directory, if it is mounted, and deletes its image. */
  remove(directory: string): void {
    if (this.#mounted.delete(directory)) command('umount', '-l', directory);
    rmSync(imageOf(directory), { force: true });
  }

  /**
   * Shuts the file system down without writing its journal or its dirty pages, so that everything that was not synced
   * is lost. SIGKILL cannot show a missing sync, because the kernel keeps what a process has written.
   */
  cutPower(directory: string): void {
    if (succeeds('xfs_io', '-x', '-c', 'shutdown', directory)) return;
    command('perl', '-e', PERL_SHUTDOWN, directory);
  }

  /** Mounts the file system again after a power cut, which replays its journal. No process may have it open. */
  restorePower(directory: string): void {
    command('umount', directory);
    this.#mounted.delete(directory);
    this.#mount(directory);
  }

  /** Takes all free space. */
  fill(directory: string): void {
    const path = join(directory, BALLAST);
    const { freeBytes } = statVolumeBlocking(directory);
    // Allocating most of the space is much faster than writing it, and takes no space on the host's disk.
    succeeds('fallocate', '-l', String(Math.max(1, freeBytes - MIB)), path);
    const file = openSync(path, 'a');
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
}

function written(file: number, size: number): boolean {
  try {
    return writeSync(file, BLOCK, 0, size) === size;
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOSPC') return false;
    throw error;
  }
}
