/** The storage that holds one backup. Files are a few MiB, so they are read and written whole. */

/** The limit on a file, also after decompression. A data file has at most 4 MiB, a page and one value of 16 MiB. */
export const MAX_FILE_BYTES = 64 * 1024 * 1024;

export interface Target {
  /** The directory or URL, for messages. */
  readonly location: string;
  /** Stores a file atomically and durably. With `isPublic`, every user who can enter the directory may read it. */
  put(name: string, bytes: Buffer, options?: { readonly isPublic: boolean }): Promise<void>;
  /** Returns null if the file does not exist. Rejects if it exceeds `MAX_FILE_BYTES`. */
  get(name: string): Promise<Buffer | null>;
  /** Does nothing if the file does not exist. */
  remove(name: string): Promise<void>;
}

/** The direct contents of a folder. */
export interface Folder {
  readonly folders: readonly string[];
  readonly files: readonly { readonly name: string; readonly bytes: number; readonly modifiedMs: number }[];
}

/** A target that may hold further backups in folders. A file's name may then be a relative path. */
export interface Storage extends Target {
  /** @param path empty for the location itself, or else a relative path that ends with a slash and need not exist */
  list(path: string): Promise<Folder>;
}

/** Returns a folder of the storage as a target of its own. `path` ends with a slash. */
export const folderOf = (storage: Target, path: string): Target => ({
  location: `${storage.location.replace(/\/+$/, '')}/${path.slice(0, -1)}`,
  put: (name, bytes) => storage.put(path + name, bytes),
  get: (name) => storage.get(path + name),
  remove: (name) => storage.remove(path + name),
});

const CONCURRENT_READS = 16;
const READ_AHEAD_BYTES = 16 * 1024 * 1024;

/**
 * Yields the results of `read` in order. Reads ahead, because the latency of S3 would add up over many small files.
 * @param bytesOf returns the size of an item's result, so that fewer large items are read ahead
 */
export async function* readAhead<T, R>(
  items: Iterable<T>,
  read: (item: T) => Promise<R>,
  bytesOf: (item: T) => number = () => 0,
): AsyncGenerator<R> {
  const reads: { readonly item: T; readonly result: Promise<R> }[] = [];
  let bytes = 0;
  for (const item of items) {
    reads.push({ item, result: read(item) });
    bytes += bytesOf(item);
    // A failure is reported when its turn comes.
    reads.at(-1)!.result.catch(() => undefined);
    while (reads.length === CONCURRENT_READS || bytes > READ_AHEAD_BYTES) {
      bytes -= bytesOf(reads[0]!.item);
      yield reads.shift()!.result;
    }
  }
  while (reads.length > 0) yield reads.shift()!.result;
}

/** A backup cannot be written, read or restored. The message is meant for the operator. */
export class BackupError extends Error {
  override readonly name = 'BackupError';
}

/** The location has no manifest. */
export class NoBackupError extends BackupError {}

/** The storage has failed, which says nothing about the state of the backup. */
export class StorageError extends BackupError {}

/** The storage's credentials cannot be obtained, or were rejected although they had just been read again. */
export class CredentialsError extends StorageError {}
