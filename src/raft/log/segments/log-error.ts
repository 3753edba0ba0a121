/** Errors thrown by the write-ahead log. */

/** The log has corruption that cannot be attributed to specific groups. */
export class LogCorruptError extends Error {
  override readonly name = 'LogCorrupt';
}

/** The log is intact, but was written by a newer build. */
export class LogFormatError extends Error {
  override readonly name = 'LogFormat';
}

/** The log was closed before the write became durable. */
export class LogClosedError extends Error {
  override readonly name = 'LogClosed';
}

/** The directory is in use by another log, in this process or another. */
export class LogLockedError extends Error {
  override readonly name = 'LogLocked';
}

/** The disk is too full to open the log. The log is intact: free some space and retry. */
export class LogFullError extends Error {
  override readonly name = 'LogFull';
}

export const asError = (error: unknown): Error => (error instanceof Error ? error : new Error(String(error)));

/** Recreates an error that was sent between threads, which does not preserve classes. */
export function reviveError(name: string, message: string): Error {
  const errors = [LogCorruptError, LogClosedError, LogLockedError, LogFullError].map((Class) => new Class(message));
  return errors.find((error) => error.name === name) ?? new Error(message);
}
