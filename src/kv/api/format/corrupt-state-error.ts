/**
 * Thrown when a stored row fails validation; never caused by the contents of a log entry. Corruption is local, so any
 * result based on the row would make this replica diverge. The Raft runtime recognizes `code` and stops the replica,
 * which must then be rebuilt from its peers.
 */
export class CorruptStateError extends Error {
  override readonly name = 'CorruptStateError';
  readonly code = 'STATE_CORRUPT';
}
