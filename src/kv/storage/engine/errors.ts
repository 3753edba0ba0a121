/** Errors that report corrupt LevelDB files. Retrying does not help. */
import { isDiskFull } from '../../../raft/index.ts';

export class EngineCorruptError extends Error {
  readonly code = 'ENGINE_CORRUPT';
  readonly engine: string;

  constructor(engine: string, reason: string, options?: ErrorOptions) {
    super(`engine ${engine} is corrupt: ${reason}`, options);
    this.name = 'EngineCorruptError';
    this.engine = engine;
  }
}

/** Thrown by the file parsers in `recovery/`, and converted to `EngineCorruptError` by their caller. */
export class LevelFileError extends Error {
  static readonly MISSING = 'it is missing';
  readonly file: string;
  readonly reason: string;

  constructor(file: string, reason: string, options?: ErrorOptions) {
    super(`${file}: ${reason}`, options);
    this.name = 'LevelFileError';
    this.file = file;
    this.reason = reason;
  }
}

/** Converts LevelDB's corruption error to `EngineCorruptError`. Returns other errors unchanged. */
export function mapCorruption(engine: string, error: unknown): unknown {
  if (!(error instanceof Error) || (error as NodeJS.ErrnoException).code !== 'LEVEL_CORRUPTION') return error;
  return new EngineCorruptError(engine, error.message, { cause: error });
}

/** The binding sets the code `LEVEL_IO_ERROR` only in asynchronous calls, so the text has to tell. */
const IO_ERROR = /^IO error: /;
/** LevelDB reports the cause of an I/O error only as text, which varies by C library. */
const SHORTAGE = /too many open files|file table overflow|no file descriptors|(allocate|out of|enough) memory/i;

/** True if a system call has failed for another reason than a lack of space, descriptors or memory. */
export function isFileFault(error: unknown): boolean {
  const { syscall, message } = error as NodeJS.ErrnoException;
  return (syscall !== undefined || IO_ERROR.test(message)) && !isDiskFull(error) && !SHORTAGE.test(message);
}
