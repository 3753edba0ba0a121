/** The output of the core. */
import type { Message } from '../messages.ts';
import type { Entry, HardState, ReadState, ReplicaId, SnapshotMeta } from '../types.ts';

/**
 * Work for the driver, in this order:
 *
 * 1. Send `messages`. They depend on no write, so a leader's Appends travel while it writes the same entries itself
 *    (section 10.2.1).
 * 2. Write `snapshot`, `entries` and `hardState` to the log atomically, in `seq` order.
 * 3. Once that is durable, send `messagesAfterAppend` and call `persisted(seq)`. Doing either earlier lets a crash undo
 *    a vote or an acknowledgement that has already been counted (section 3.8).
 *
 * Independently, apply `committed` in order and call `applied(index)`.
 */
export interface Ready {
  /** Sequence number of the write, or 0 if there is nothing to persist. */
  readonly seq: number;
  readonly hardState: HardState | null;
  /** Entries to append. They replace any existing ones from `entries[0].index` on. */
  readonly entries: readonly Entry[];
  /** A received snapshot that replaces the log and the applied state. */
  readonly snapshot: SnapshotMeta | null;
  readonly messages: readonly Message[];
  readonly messagesAfterAppend: readonly Message[];
  /** Committed and locally durable entries, in order. Each is returned exactly once. */
  readonly committed: readonly Entry[];
  readonly reads: readonly ReadState[];
  /** Followers that need a snapshot. Repeated every heartbeat interval, even while one is in flight. */
  readonly snapshotsTo: readonly ReplicaId[];
}
