/**
 * Gives each node a small file system of its own, which can be filled, stall or lose its power. Needs the run's private
 * mount namespace.
 *
 * An ext4 disk has two layers: the node's file system is an image in a second file system, the *device*. Freezing the
 * device blocks the node's syncs, while its writes still reach the page cache, as on a real disk that has stalled.
 * Freezing the node's own file system would block the writes too, and so hide a sync that nobody waits for.
 */

import { closeSync, mkdirSync, openSync, rmSync, truncateSync, writeFileSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import { statVolumeBlocking } from '../../../file-system.ts';
import { command, succeeds } from '../support/commands.ts';

/** `ext4` is an image on a loop device. A `tmpfs` has no device, so it cannot lose unsynced writes. */
export type DiskKind = 'ext4' | 'tmpfs';

const MIB = 1024 * 1024;
const BALLAST = 'ballast';
const BLOCK = Buffer.alloc(MIB);
/** The ioctl `FS_IOC_SHUTDOWN` with the flag `NOLOGFLUSH`, which is what `xfs_io -c shutdown` sends. */
const PERL_SHUTDOWN =
  'open(my $dir, "<", $ARGV[0]) or die $!; my $flags = pack("L", 2); ioctl($dir, 0x8004587D, $flags) or die $!';

const deviceOf = (directory: string): string => `${directory}.device`;
const imageOf = (directory: string): string => join(deviceOf(directory), 'image');
const deviceImageOf = (directory: string): string => `${directory}.img`;

function formatImage(path: string, sizeBytes: number, ...options: readonly string[]): void {
  writeFileSync(path, '');
  truncateSync(path, sizeBytes);
  // Without blocks reserved for root, so that a node sees the same free space as any other user.
  command('mkfs.ext4', '-q', '-F', '-m', '0', '-b', '4096', ...options, path);
}

export class Disks {
  readonly kind: DiskKind;
  readonly #sizeBytes: number;
  readonly #mounted = new Set<string>();
  readonly #stalled = new Set<string>();

  constructor(kind: DiskKind, sizeBytes: number) {
    this.kind = kind;
    this.#sizeBytes = sizeBytes;
  }

  /** Tries a stall and a power cut on a small disk in `parent`. Returns why that has failed, or null if it works. */
  static tryExt4(parent: string): string | null {
    const [disks, directory] = [new Disks('ext4', 16 * MIB), join(parent, 'probe')];
    try {
      mkdirSync(directory);
      disks.create(directory);
      disks.stall(directory);
      disks.resume(directory);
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
    if (this.kind === 'tmpfs') return this.#mount(directory);
    // The device never loses its power, so it needs no journal, and need not pass syncs on to the host's disk.
    formatImage(deviceImageOf(directory), 2 * this.#sizeBytes, '-O', '^has_journal');
    mkdirSync(deviceOf(directory));
    command('mount', '-o', 'loop,noinit_itable,nobarrier', deviceImageOf(directory), deviceOf(directory));
    this.#mounted.add(deviceOf(directory));
    formatImage(imageOf(directory), this.#sizeBytes);
    this.#mount(directory);
    rmSync(join(directory, 'lost+found'), { recursive: true });
  }

  #mount(directory: string): void {
    // The image is sparse, and `noinit_itable` keeps the kernel from filling in its inode tables.
    if (this.kind === 'ext4') command('mount', '-o', 'loop,noinit_itable', imageOf(directory), directory);
    else command('mount', '-t', 'tmpfs', '-o', `size=${this.#sizeBytes},mode=0700`, 'quorate-chaos', directory);
    this.#mounted.add(directory);
  }

  /** Unmounts the directory, if it is mounted, and deletes its image. */
  remove(directory: string): void {
    this.resume(directory);
    for (const each of [directory, deviceOf(directory)]) if (this.#mounted.delete(each)) command('umount', '-l', each);
    for (const each of [deviceOf(directory), deviceImageOf(directory)]) rmSync(each, { recursive: true, force: true });
  }

  /** Blocks every sync until `resume`. A process that waits in one cannot be killed. */
  stall(directory: string): void {
    command('fsfreeze', '--freeze', deviceOf(directory));
    this.#stalled.add(directory);
  }

  /** Does nothing if the disk is not stalled. */
  resume(directory: string): void {
    if (this.#stalled.delete(directory)) command('fsfreeze', '--unfreeze', deviceOf(directory));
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
      for (let size = BLOCK.length; size >= 512;) {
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
