/** Orders waiting work by start-time fair queueing (Goyal et al., 1996) among kinds, then by arrival. */
import { WORK_KINDS, type WorkKind } from './work.js';

/** Larger work is paid for in several turns, so that it does not hold up the rest. */
const MAX_TURN_COST = 256 * 1024;

export interface Waiter {
  readonly kind: WorkKind;
  /** The earliest monotonic time that the job's own limit allows. */
  readonly dueMs: number;
  readonly resume: () => void;
  unpaidCost: number;
}

export class FairQueue {
  /** Bounded by the pages that jobs have in flight. */
  readonly #waiters = new Set<Waiter>();
  /** The virtual time at which each kind's last turn ends. */
  readonly #finishes = new Map<WorkKind, number>();
  #virtualTime = 0;

  add(waiter: Waiter): void {
    this.#waiters.add(waiter);
  }

  release(waiter: Waiter): void {
    this.#waiters.delete(waiter);
    waiter.resume();
  }

  /** Infinite if the queue is empty. */
  get firstDueMs(): number {
    return Math.min(...Array.from(this.#waiters, ({ dueMs }) => dueMs));
  }

  /** Gives a turn to one of the waiters that are due, and returns its cost. */
  serve(nowMs: number): number {
    const waiter = [...this.#waiters]
      .filter(({ dueMs }) => dueMs <= nowMs)
      .reduce((best, other) => (this.#startOf(other) < this.#startOf(best) ? other : best));
    const cost = Math.min(waiter.unpaidCost, MAX_TURN_COST);
    this.#virtualTime = this.#startOf(waiter);
    this.#finishes.set(waiter.kind, this.#virtualTime + cost / WORK_KINDS[waiter.kind].share);
    waiter.unpaidCost -= cost;
    if (waiter.unpaidCost === 0) this.release(waiter);
    return cost;
  }

  #startOf({ kind }: Waiter): number {
    return Math.max(this.#virtualTime, this.#finishes.get(kind) ?? 0);
  }
}
