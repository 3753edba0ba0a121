/**
 * Tracks log writes that the driver has not yet reported durable, and the messages waiting for them.
 *
 * A replica handles messages while it writes, so a new leader can replace entries whose write is still in flight. The
 * dissertation does not cover this case. Suppose that entry 5 of term 2 is being written when entry 5 of term 3
 * replaces it. If the first write marked index 5 as durable, the replica could apply the new entry before storing it,
 * or count it towards a commit as the next leader. Truncation therefore shrinks the range that pending writes cover.
 */
import { isAcceptance, type Message } from '../messages.ts';
import type { Term } from '../types.ts';

interface PendingWrite {
  readonly seq: number;
  /** The last index this write makes durable, or 0. */
  last: number;
  /** The term of the self-vote that this write records, or 0. */
  readonly ownVote: Term | 0;
  /** Index of the snapshot that this write installs, or 0. */
  readonly snapshot: number;
  /** Messages to send once this write is durable. */
  deferred: Message[] | null;
}

export class WriteQueue {
  readonly #writes: PendingWrite[] = [];
  #seq = 0;

  get idle(): boolean {
    return this.#writes.length === 0;
  }

  /** Returns the write's sequence number. */
  push(last: number, ownVote: Term | 0, snapshot: number): number {
    const seq = ++this.#seq;
    this.#writes.push({ seq, last, ownVote, snapshot, deferred: null });
    return seq;
  }

  /**
   * Defers messages until all queued writes are durable. The queue must not be idle. Duplicates are coalesced, because
   * a full disk can block a write for days while the leader keeps probing.
   */
  defer(messages: readonly Message[]): void {
    const newest = this.#writes.at(-1);
    if (newest === undefined) throw new Error('invariant: messages are deferred, but no write is pending');
    newest.deferred ??= [];
    const deferred = newest.deferred;
    for (const message of messages) {
      const { type, to, term } = message;
      const at = deferred.findIndex((earlier) => earlier.type === type && earlier.to === to && earlier.term === term);
      const queued = deferred[at];
      if (queued === undefined) deferred.push(message);
      else if (isAcceptance(message) && isAcceptance(queued) && message.matchIndex > queued.matchIndex)
        deferred[at] = message;
    }
  }

  /** Records that the entries from `from` on were replaced. */
  truncated(from: number): void {
    for (const write of this.#writes) write.last = Math.min(write.last, from - 1);
  }

  /** Records that a snapshot replaced the whole log. */
  restarted(): void {
    for (const write of this.#writes) write.last = 0;
  }

  /** Removes and returns the oldest write if its number is at most `seq`. */
  shiftTo(seq: number): PendingWrite | null {
    if (seq > this.#seq) throw new Error(`invariant: write ${seq} acknowledged, but only ${this.#seq} handed out`);
    const oldest = this.#writes[0];
    if (oldest === undefined || oldest.seq > seq) return null;
    this.#writes.shift();
    return oldest;
  }
}
