/**
 * Matches committed entries to waiting proposals. A proposal succeeds if the entry committed at its index has its term,
 * because index and term identify an entry (dissertation section 3.5). The index alone is not enough: a new leader may
 * have replaced the entry, and the client would get the result of another command. A replaced proposal can never be
 * applied, since only one entry is ever committed at an index (section 3.6.3).
 */

import type { Index, Term } from '../../core/index.ts';
import { RaftStats } from '../context/raft-stats.ts';

export interface ProposalWaiter {
  /** The entry was committed and applied locally, or screened out. `result` comes from the state machine. */
  applied(result: unknown, index: Index): void;
  /** The proposal will never be applied. */
  rejected(reason: ProposalRejection): void;
  /** The proposal may or may not be applied: the replica stopped, or a snapshot skipped its index. */
  unknown(): void;
}

export type ProposalRejection = 'not_leader' | 'transferring' | 'overloaded' | 'disk_full' | 'superseded';

/**
 * One term's proposals in index order. Arrays avoid the GC cost of a busy `Map` (docs/design/raft.md, "Garbage
 * collection").
 */
class TermQueue {
  readonly term: Term;
  readonly #indexes: number[] = [];
  readonly #waiters: (ProposalWaiter | null)[] = [];
  #head = 0;

  constructor(term: Term) {
    this.term = term;
  }

  get size(): number {
    return this.#indexes.length - this.#head;
  }

  push(index: Index, waiter: ProposalWaiter): void {
    const last = this.#indexes.at(-1);
    if (this.size > 0 && index <= (last as number)) throw new Error('invariant: proposal indexes must increase');
    this.#indexes.push(index);
    this.#waiters.push(waiter);
  }

  /** Removes and returns the first waiter if it is waiting for `index`. */
  take(index: Index): ProposalWaiter | null {
    return this.#indexes[this.#head] === index ? this.#shift() : null;
  }

  takeUpTo(index: Index): ProposalWaiter[] {
    const taken: ProposalWaiter[] = [];
    while (this.size > 0 && this.#indexes[this.#head]! <= index) taken.push(this.#shift());
    return taken;
  }

  #shift(): ProposalWaiter {
    const waiter = this.#waiters[this.#head]!;
    this.#waiters[this.#head] = null;
    this.#head++;
    if (this.#head === this.#indexes.length || this.#head >= TRIM_THRESHOLD) {
      this.#indexes.splice(0, this.#head);
      this.#waiters.splice(0, this.#head);
      this.#head = 0;
    }
    return waiter;
  }
}

/** Consumed array slots are reclaimed at this count. */
const TRIM_THRESHOLD = 4_096;

export class PendingProposals {
  /** In ascending term order. */
  #queues: TermQueue[] = [];
  /** Term of the last entry committed while a queue existed. */
  #term = 0;
  readonly #stats: RaftStats;

  constructor(stats = new RaftStats()) {
    this.#stats = stats;
  }

  get size(): number {
    return this.#queues.reduce((sum, queue) => sum + queue.size, 0);
  }

  /** `index` must increase within a term, and `term` must not decrease. */
  add(index: Index, term: Term, waiter: ProposalWaiter): void {
    let queue = this.#queues.at(-1);
    if (queue === undefined || queue.term !== term) {
      queue = new TermQueue(term);
      this.#queues.push(queue);
    }
    queue.push(index, waiter);
  }

  committed(index: Index, term: Term, result: unknown): void {
    if (this.#queues.length === 0) return;
    for (const queue of this.#queues) {
      const waiter = queue.take(index);
      if (waiter === null) continue;
      if (queue.term === term) waiter.applied(result, index);
      else this.#reject(waiter);
    }
    if (term > this.#term) {
      this.#term = term;
      this.#supersede(term);
    }
  }

  /**
   * Rejects the waiting proposals of earlier terms. Terms never decrease along a log, so these proposals cannot commit
   * after an entry of `term`.
   */
  #supersede(term: Term): void {
    const superseded = this.#queues.filter((queue) => queue.term < term);
    if (superseded.length === 0) return;
    this.#queues = this.#queues.filter((queue) => queue.term >= term);
    for (const queue of superseded) for (const waiter of queue.takeUpTo(LAST_INDEX)) this.#reject(waiter);
  }

  #reject(waiter: ProposalWaiter): void {
    this.#stats.failedProposals.superseded++;
    waiter.rejected('superseded');
  }

  /** Reports an unknown outcome for proposals up to `index`, which a snapshot has skipped. */
  skippedTo(index: Index): void {
    const skipped = this.#queues.flatMap((queue) => queue.takeUpTo(index));
    this.#stats.failedProposals.unknown += skipped.length;
    for (const waiter of skipped) waiter.unknown();
  }

  abandonAll(): void {
    this.skippedTo(LAST_INDEX);
  }
}

const LAST_INDEX = Number.MAX_SAFE_INTEGER as Index;
