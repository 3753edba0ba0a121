/** Distinguishes corruption, which stops one replica, from other I/O errors, which stop the node. */
/** A replica's files are corrupt. The replica must never serve or vote again. */
export class ReplicaCorruptError extends Error {
  override readonly name = 'ReplicaCorruptError';
  readonly code = 'REPLICA_CORRUPT';
}

/** An entry or a state is intact, but this build cannot interpret it. The replica stops until a newer build runs. */
export class UnsupportedFormatError extends Error {
  override readonly name = 'UnsupportedFormat';

  constructor(what: string) {
    super(`this build does not support ${what}; upgrade this node`);
  }
}

/** An engine read failed for a reason other than corruption, such as too many open files. */
export class EngineReadError extends Error {
  override readonly name = 'EngineUnreadable';
}

/** Checks the error's code, because engines and state machines define their own error classes. */
export function isCorruption(error: unknown): error is Error {
  const code = (error as { code?: unknown } | null)?.code;
  return code === 'REPLICA_CORRUPT' || code === 'ENGINE_CORRUPT' || code === 'STATE_CORRUPT';
}

/** True for the errors that a reader of rows must pass to `Replica.reportReadError`. */
export const isUnreadable = (error: unknown): error is Error => isCorruption(error) || error instanceof EngineReadError;

/** Treats an invariant failure on recovered data as corruption. Returns other errors unchanged. */
export function asCorruption(error: unknown): unknown {
  if (isCorruption(error) || !(error instanceof Error) || !error.message.startsWith('invariant:')) return error;
  return new ReplicaCorruptError(error.message, { cause: error });
}

export const asError = (error: unknown): Error => (error instanceof Error ? error : new Error(String(error)));
