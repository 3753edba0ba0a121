/** The log's synchronous file interface, implemented by node-log-files.ts and by the simulated disk. */
import { LogFullError } from './log-error.ts';

export interface LogFile {
  sizeBytes(): number;
  /** Up to `length` bytes from `offset`; fewer at the end of the file. */
  read(offset: number, length: number): Buffer;
  /** Frees the result of a large read, which must not be used afterwards. */
  free?(bytes: Buffer): void;
  /** Writes all buffers consecutively, or throws. ENOSPC and EDQUOT can leave a partial write. */
  write(buffers: readonly Uint8Array[], offset: number): void;
  truncate(length: number): void;
  /** Makes contents and length durable (fdatasync). */
  sync(): void;
  close(): void;
}

export interface LogFiles {
  /** For error messages. */
  readonly directory: string;
  list(): string[];
  /** Fails if the file exists. The new file is durable only after `syncDirectory`. */
  create(name: string): LogFile;
  open(name: string): LogFile;
  /** Opens or creates the file of the end mark (end-mark.ts), which is not a segment. */
  openEndMark(): LogFile;
  remove(name: string): void;
  syncDirectory(): void;
  /** True if less than this share of the state engines' reserve is free. They cannot wait for space as the log can. */
  isLowOnSpace?(reserveShare: number): boolean;
  freeBytes?(): number;
}

/** Linux's number for EDQUOT, which Node.js has no code for. */
const EDQUOT_ERRNO = -122;

/** True for the only I/O errors that a node recovers from: no blocks, inodes or quota are left. */
export function isDiskFull(error: unknown): boolean {
  if (!(error instanceof Error)) return false;
  const { code, errno, message, cause } = error as NodeJS.ErrnoException;
  if (code === 'ENOSPC' || code === 'EDQUOT' || errno === EDQUOT_ERRNO || error instanceof LogFullError) return true;
  // LevelDB reports only the text of the system's error.
  return (
    /^IO error: .*(no space left on device|not enough space on the disk|quota exceeded)/i.test(message) ||
    isDiskFull(cause)
  );
}

const ZEROS = Buffer.alloc(256 * 1024);

/** Fills the bytes `[from, to)` with zeros. */
export function writeZeros(file: LogFile, from: number, to: number): void {
  for (let at = from; at < to; at += ZEROS.length) {
    file.write([ZEROS.subarray(0, Math.min(ZEROS.length, to - at))], at);
  }
}
