/**
 * Evidence that a disk has lost synced data, which Raft assumes never happens (section 3.8). Either error stops the
 * replica, also across restarts.
 */

/** The log lacks entries that this replica has acknowledged, for example because its disk was restored from a copy. */
export class LostEntriesError extends Error {
  /** Makes the runtime treat it as corruption. */
  readonly code = 'REPLICA_CORRUPT';

  constructor(evidence: string) {
    super(`invariant: ${evidence}: the log lost entries`);
  }
}

/**
 * Two members disagree about committed entries, because a member voted after losing entries or votes. Unlike a corrupt
 * replica, this one may hold the only copy of acknowledged writes, so it must not be rebuilt.
 */
export class DivergedError extends Error {
  override readonly name = 'Diverged';
}
