/** The storage that holds one backup. Files are a few MiB, so they are read and written whole. */

export interface Target {
  /** The directory or URL, for messages. */
  readonly location: string;
  /** Stores a file atomically and durably. */
  put(name: string, bytes: Buffer): Promise<void>;
  /** Returns null if the file does not exist. */
  get(name: string): Promise<Buffer | null>;
  /** Does nothing if the file does not exist. */
  remove(name: string): Promise<void>;
}

/** A backup cannot be written, read or restored. The message is meant for the operator. */
export class BackupError extends Error {
  override readonly name = 'BackupError';
}
