/** Syncs and renames files, and measures volumes. Systems differ in all three; see docs/applications/platforms.md. */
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

/** Blocks are counted in `frsize`. It is usually `bsize`, but 256 times smaller on Docker Desktop's mounts. */
function volumeOf({ blocks, bavail, frsize, files, ffree }: StatsFs): VolumeStats {
  const freeInodes = files > 0 ? ffree : Number.POSITIVE_INFINITY;
  return { totalBytes: blocks * frsize, freeBytes: bavail * frsize, freeInodes };
}

/** Measures the file system that holds `path`. */
export const statVolume = async (path: string): Promise<VolumeStats> => volumeOf(await statfs(path));

/** Like `statVolume`, but blocks the thread. */
export const statVolumeBlocking = (path: string): VolumeStats => volumeOf(statfsSync(path));
