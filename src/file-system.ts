/** Syncs and renames files, and measures volumes. Systems differ in all three; see docs/applications/platforms.md. */
import { spawnSync } from 'node:child_process';
import { closeSync, fsyncSync, openSync, renameSync, type StatsFs, statfsSync } from 'node:fs';
import { open, rename, statfs } from 'node:fs/promises';
import { setTimeout as sleep } from 'node:timers/promises';

const IS_WINDOWS = process.platform === 'win32';
const RENAME_RETRY_MS = 20;
const MAX_RENAME_ATTEMPTS = 100;

/** Makes the content of a file durable. */
export async function syncFile(path: string): Promise<void> {
  // Windows syncs a file only through a handle that may write.
  const file = await open(path, IS_WINDOWS ? 'r+' : 'r');
  await file.sync().finally(() => file.close());
}

/** Makes the creation, renaming and removal of a directory's files durable. Does nothing on Windows, which rejects it. */
export async function syncDirectory(path: string): Promise<void> {
  if (!IS_WINDOWS) await syncFile(path);
}

/** Like `syncDirectory`, but blocks the thread. */
export function syncDirectoryBlocking(path: string): void {
  if (IS_WINDOWS) return;
  const fd = openSync(path, 'r');
  try {
    fsyncSync(fd);
  } finally {
    closeSync(fd);
  }
}

const mayRetryRename = (error: unknown, attempt: number): boolean =>
  IS_WINDOWS && attempt < MAX_RENAME_ATTEMPTS && /^E(PERM|ACCES|BUSY)$/.test((error as NodeJS.ErrnoException).code!);

/**
 * Renames a file or a directory. Windows can neither replace an open file nor move its directory, so there this waits
 * about two seconds for a reader, such as a virus scanner, to close the file.
 */
export async function renamePath(from: string, to: string): Promise<void> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await rename(from, to);
    } catch (error) {
      if (!mayRetryRename(error, attempt)) throw error;
    }
    await sleep(RENAME_RETRY_MS);
  }
}

/** Like `renamePath`, but blocks the thread. */
export function renamePathBlocking(from: string, to: string): void {
  for (let attempt = 1; ; attempt++) {
    try {
      return renameSync(from, to);
    } catch (error) {
      if (!mayRetryRename(error, attempt)) throw error;
    }
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, RENAME_RETRY_MS);
  }
}

export interface VolumeStats {
  readonly totalBytes: number;
  /** What a process without privileges can still write. */
  readonly freeBytes: number;
  /** Infinite on a file system that does not limit inodes. */
  readonly freeInodes: number;
}

/** A `bsize` above this may be a transfer size instead of the size of a block. */
const USUAL_BLOCK_BYTES = 4_096;
/** By type of file system and `bsize`. */
const blockSizes = new Map<string, number>();

/**
 * Returns the unit of the block counts, `frsize`. It is usually `bsize`, but 256 times smaller on Docker Desktop's
 * mounts. Older versions of Node.js, including 20, do not report it, so there it is read once with stat(1).
 */
function blockBytes(path: string, { type, bsize, frsize }: StatsFs & { frsize?: number }): number {
  if (frsize) return frsize;
  if (process.platform !== 'linux' || bsize <= USUAL_BLOCK_BYTES) return bsize;
  const key = `${type} ${bsize}`;
  if (!blockSizes.has(key))
    blockSizes.set(
      key,
      Number(spawnSync('stat', ['-f', '-c', '%S', '--', path], { encoding: 'utf8' }).stdout) || bsize,
    );
  return blockSizes.get(key)!;
}

function volumeOf(path: string, stats: StatsFs): VolumeStats {
  const bytes = blockBytes(path, stats);
  const freeInodes = stats.files > 0 ? stats.ffree : Number.POSITIVE_INFINITY;
  return { totalBytes: stats.blocks * bytes, freeBytes: stats.bavail * bytes, freeInodes };
}

/** Measures the file system that holds `path`. */
export const statVolume = async (path: string): Promise<VolumeStats> => volumeOf(path, await statfs(path));

/** Like `statVolume`, but blocks the thread. */
export const statVolumeBlocking = (path: string): VolumeStats => volumeOf(path, statfsSync(path));
