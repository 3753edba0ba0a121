/**
 * Checks the limits on in-flight appends, uncommitted bytes and waiting reads. Sizes are measured independently where
 * possible, so that a wrong counter cannot hide a growing queue.
 *
 * The engine write backlog and the snapshot window are too large for the simulated load to fill. Unit tests cover them.
 */
import { type Entry, EntryKind, index, type Progress } from '../../../../src/raft/index.ts';
import { Replica } from '../../../../src/raft/runtime/replica.ts';
import { spyOn, withSpies } from '../../common/spy.ts';
import { type ClusterState, groupName, type Invariant, type ReplicaView } from '../invariant.ts';
import type { CompleteReads } from '../reads/complete-reads.ts';
import { WaitingReads } from '../reads/waiting-reads.ts';

export interface QueueLimits {
  readonly maxInflightMessages: number;
  readonly maxInflightBytes: number;
  readonly maxUncommittedBytes: number;
}

/** The per-entry overhead that the Raft core counts. */
const ENTRY_OVERHEAD_BYTES = 32;
/** The limit of `PendingReads`. */
export const MAX_READS = 65_536;
/** Polling is enough, because an overflowed window stays so while its follower is slow. */
const POLL_MS = 100;

interface Uncommitted {
  readonly term: number;
  readonly last: number;
  readonly bytes: number;
}

const bytesOf = (entries: readonly Entry[]): number =>
  entries.reduce((sum, { data }) => sum + data.length + ENTRY_OVERHEAD_BYTES, 0);

const uncommittedBytes = (replica: Replica): number =>
  bytesOf(replica.entriesFrom(index(replica.commit + 1), Number.POSITIVE_INFINITY));

/** Checks the uncommitted-bytes counter. Too high blocks proposals; too low removes the bound. */
function miscounted({ node, group, replica }: ReplicaView): string | null {
  const counted = replica.status().uncommittedBytes;
  const held = uncommittedBytes(replica);
  return counted === held
    ? null
    : `${node} counts ${counted} uncommitted bytes of ${groupName(group)}, and has ${held}`;
}

export class BoundedQueues implements Invariant {
  readonly name = 'bounded queues';
  readonly #limits: () => QueueLimits;
  readonly #uncommitted = new WeakMap<Replica, Uncommitted>();
  /** By group: the largest entry seen on a leader, and the last index scanned. */
  readonly #biggest = new Map<number, { bytes: number; seen: number }>();
  #nextMs = 0;
  readonly #reads = new WeakMap<Replica, WaitingReads>();
  /** High-water marks, for tests. */
  readonly peaks = { inflightMessages: 0, inflightBytes: 0, uncommittedBytes: 0, rejectedReads: 0 };

  constructor(limits: () => QueueLimits) {
    this.#limits = limits;
  }

  check(state: ClusterState): string | null {
    for (const view of state.changed) {
      const violation = view.replica.role === 'leader' ? this.#uncommittedGrows(view) : null;
      if (violation !== null) return violation;
    }
    if (state.nowMs < this.#nextMs) return null;
    this.#nextMs = state.nowMs + POLL_MS;
    for (const view of state.replicas) {
      const violation = miscounted(view) ?? (view.replica.role === 'leader' ? this.#windows(view) : null);
      if (violation !== null) return violation;
    }
    return null;
  }

  /**
   * Checks that a leader accepts no proposal beyond the limit. A proposal of any size is allowed if nothing is
   * uncommitted, and entries inherited at election may exceed the limit.
   */
  #uncommittedGrows({ node, group, replica }: ReplicaView): string | null {
    const { term, lastIndex: last } = replica;
    const before = this.#uncommitted.get(replica);
    const bytes = uncommittedBytes(replica);
    this.#uncommitted.set(replica, { term, last, bytes });
    this.#largestEntry(group, replica);
    this.peaks.uncommittedBytes = Math.max(this.peaks.uncommittedBytes, bytes);
    const { maxUncommittedBytes } = this.#limits();
    const grew = before !== undefined && before.term === term && before.last < last && before.bytes > 0;
    if (!grew || bytes <= before.bytes || bytes <= maxUncommittedBytes) return null;
    // Configuration changes are exempt, since only one is pending at a time.
    const taken = replica.entriesFrom(index(before.last + 1), Number.POSITIVE_INFINITY);
    if (taken.every(({ kind }) => kind !== EntryKind.Command)) return null;
    return (
      `${node} ${groupName(group)}: uncommitted bytes grew from ` +
      `${before.bytes} to ${bytes}; the limit is ${maxUncommittedBytes}`
    );
  }

  #largestEntry(group: number, replica: Replica): { readonly bytes: number } {
    const known = this.#biggest.get(group) ?? { bytes: 0, seen: 0 };
    this.#biggest.set(group, known);
    // Rescan above the commit index, where another leader's log may differ.
    const from = Math.min(known.seen, replica.commit) + 1;
    for (const entry of replica.entriesFrom(index(from), Number.POSITIVE_INFINITY))
      known.bytes = Math.max(known.bytes, bytesOf([entry]));
    known.seen = replica.lastIndex;
    return known;
  }

  #windows({ node, group, replica }: ReplicaView): string | null {
    const biggest = this.#largestEntry(group, replica).bytes;
    for (const progress of replica.status().progress) {
      const violation = progress.state === 'replicate' ? this.#window(replica, progress, biggest) : null;
      if (violation !== null)
        return `${node} leads ${groupName(group)} and has ${violation} in flight to ${replica.nodeOf(progress.id)}`;
    }
    return null;
  }

  #window(replica: Replica, progress: Progress, biggest: number): string | null {
    const { maxInflightMessages, maxInflightBytes } = this.#limits();
    const { inflightMessages, match, next } = progress;
    const { peaks } = this;
    peaks.inflightMessages = Math.max(peaks.inflightMessages, inflightMessages);
    if (inflightMessages > maxInflightMessages) return `${inflightMessages} messages (limit ${maxInflightMessages})`;
    // The last message may exceed the limit by one entry.
    const bytesMax = maxInflightBytes + biggest;
    const sent = replica.entriesFrom(index(match + 1), 2 * bytesMax).filter((entry) => entry.index < next);
    const bytes = progress.id === replica.id ? 0 : Math.max(bytesOf(sent), progress.inflightBytes);
    peaks.inflightBytes = Math.max(peaks.inflightBytes, bytes);
    return bytes > bytesMax ? `${bytes} bytes (limit ${maxInflightBytes} plus an entry of ${biggest})` : null;
  }

  /** Returns the start time of the oldest read waiting at the replica, or null. */
  oldestReadMs(replica: Replica): number | null {
    return this.#reads.get(replica)?.oldestMs ?? null;
  }

  #readsAt(replica: Replica): WaitingReads {
    let reads = this.#reads.get(replica);
    if (reads === undefined) {
      reads = new WaitingReads(() => this.peaks.rejectedReads++);
      this.#reads.set(replica, reads);
    }
    return reads;
  }

  /** Spies on reads while `run` runs, counting those that wait and passing each to `complete`. */
  countingReads<T>(
    nowMs: () => number,
    failed: (what: string) => void,
    complete: CompleteReads,
    run: () => Promise<T>,
  ): Promise<T> {
    const self = this;
    return withSpies(run, [
      spyOn(
        Replica.prototype,
        'read',
        (read) =>
          function (this: Replica, waiter): void {
            const waiting = self.#readsAt(this);
            read.call(this, waiting.add(nowMs(), waiter, complete.onRead(this)));
            if (waiting.count > MAX_READS)
              failed(`bounded queues: ${waiting.count} reads wait at a replica of ${groupName(this.group)}`);
          },
      ),
    ]);
  }
}
