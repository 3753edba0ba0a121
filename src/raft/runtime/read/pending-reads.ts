/**
 * Linearizable reads waiting for a ReadIndex (dissertation section 6.4). Reads of one turn share a request and are
 * served once its index is applied. A request is retried only when the core reports it lost; a timeout would discard
 * every response on a slow link.
 */
import type { Index, ReadState } from '../../core/index.ts';
import type { ReadBudget } from './read-budget.ts';

export interface ReadWaiter {
  /**
   * The applied state now includes every write acknowledged before the read began. An exception stops the replica, and
   * `rejected` is then called.
   */
  ready(): void;
  /** The replica has halted, is cut off from its leader or has too many pending reads. Try another replica. */
  rejected(): void;
}

interface Requested {
  readonly context: number;
  readonly waiters: ReadWaiter[];
}

interface Confirmed {
  readonly index: Index;
  readonly waiters: readonly ReadWaiter[];
}

/** Bounds memory while there is no leader. */
const MAX_WAITING = 65_536;

export class PendingReads {
  readonly #budget: ReadBudget;
  /** Requests another turn. */
  readonly #schedule: () => void;
  #queued: ReadWaiter[] = [];
  /** An array avoids the GC cost of a busy `Map` (docs/design/raft.md, "Garbage collection"). */
  #requested: Requested[] = [];
  #confirmed: Confirmed[] = [];
  #size = 0;
  #context = 0;
  #abandoned = false;

  constructor(budget: ReadBudget, schedule: () => void) {
    this.#budget = budget;
    this.#schedule = schedule;
  }

  /** True if some reads still need a ReadIndex request. */
  get waiting(): boolean {
    return this.#queued.length > 0;
  }

  /** Returns false if the queue is full. */
  add(waiter: ReadWaiter): boolean {
    if (this.#size >= MAX_WAITING) return false;
    this.#size++;
    this.#queued.push(waiter);
    return true;
  }

  /** Issues one request for all queued reads. If `request` returns false (no leader), they stay queued. */
  requestIndex(request: (context: number) => boolean): void {
    if (this.#queued.length === 0) return;
    const context = ++this.#context;
    if (!request(context)) return;
    this.#requested.push({ context, waiters: this.#queued });
    this.#queued = [];
  }

  onReadStates(states: readonly ReadState[]): void {
    for (const { context, index } of states) {
      const at = this.#requested.findIndex((requested) => requested.context === context);
      if (at < 0) continue;
      const [{ waiters }] = this.#requested.splice(at, 1) as [Requested];
      if (index !== null) this.#confirmed.push({ index, waiters });
      else if (this.#queued.length === 0) this.#queued = waiters;
      else for (const waiter of waiters) this.#queued.push(waiter);
    }
  }

  /**
   * Serves the reads whose read index is at most the applied `index`. A write may be acknowledged as soon as the leader
   * has applied it, so a read that was served from an earlier state could miss an acknowledged write.
   */
  applied(index: Index): void {
    for (;;) {
      const at = this.#confirmed.findIndex((confirmed) => confirmed.index <= index);
      if (at < 0) return;
      if (this.#budget.exhausted) return this.#schedule();
      const [confirmed] = this.#confirmed.splice(at, 1) as [Confirmed];
      this.#serve(confirmed);
    }
  }

  /**
   * Serves a batch within the read budget. If a waiter throws, it and the rest are requeued for `abandonAll` to reject.
   * If a waiter stops the replica without throwing, only the rest are rejected.
   */
  #serve({ index, waiters }: Confirmed): void {
    let served = 0;
    this.#budget.begin();
    try {
      while (served < waiters.length && !this.#abandoned && !this.#budget.exhausted) {
        waiters[served]!.ready();
        served++;
        this.#budget.charge();
      }
    } finally {
      if (this.#abandoned) for (const waiter of waiters.slice(served)) waiter.rejected();
      else {
        this.#size -= served;
        if (served < waiters.length) this.#confirmed.unshift({ index, waiters: waiters.slice(served) });
      }
    }
  }

  /** Rejects all reads. No more may be added. */
  abandonAll(): void {
    this.#abandoned = true;
    this.rejectAll();
  }

  /** Must not be called by a waiter. */
  rejectAll(): void {
    const all = [...this.#queued];
    for (const { waiters } of this.#requested) for (const waiter of waiters) all.push(waiter);
    for (const { waiters } of this.#confirmed) for (const waiter of waiters) all.push(waiter);
    this.#queued = [];
    this.#requested = [];
    this.#confirmed = [];
    this.#size = 0;
    for (const waiter of all) waiter.rejected();
  }
}
