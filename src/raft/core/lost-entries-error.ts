/** The log lacks entries that this replica has acknowledged, for example because its disk was restored from a copy. */
export class LostEntriesError extends Error {
  /** Makes the runtime treat it as corruption. */
  readonly code = 'REPLICA_CORRUPT';

  constructor(evidence: string) {
    super(`invariant: ${evidence}: the log lost entries`);
  }
}
