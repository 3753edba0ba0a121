/** Orders waiting work by start-time fair queueing (Goyal et al., 1996) among kinds, then by arrival. */
import type { Priority, WorkKind } from './work.ts';

/** Larger work is paid for in several turns, so that it does not hold up the rest. */
export const MAX_TURN_COST = 256 * 1024;

export interface Waiter {
  readonly kind: WorkKind;
  readonly share: number;
  /** The earliest monotonic time that the job's own limit allows. */
  readonly dueMs: number;
  /** The monotonic time at which the job's own minimum rate ends the wait. Infinite if it has none. */
  readonly latestMs: number;
  readonly priority: () => Priority;
  /** `endStep` is given for a turn on the fair share. */
  readonly resume: (endStep?: () => void) => void;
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

  release(waiter: Waiter, endStep?: () => void): void {
    this.#waiters.delete(waiter);
    waiter.resume(endStep);
  }

  get waiters(): Waiter[] {
    return [...this.#waiters];
  }

  /** Gives a turn to one of the candidates, of which there must be at least one. */
  serve(candidates: readonly Waiter[]): { waiter: Waiter; cost: number } {
    const waiter = candidates.reduce((best, other) => (this.#startOf(other) < this.#startOf(best) ? other : best));
    const cost = Math.min(waiter.unpaidCost, MAX_TURN_COST);
    this.#virtualTime = this.#startOf(waiter);
    this.#finishes.set(waiter.kind, this.#virtualTime + cost / waiter.share);
    waiter.unpaidCost -= cost;
    if (waiter.unpaidCost === 0) this.release(waiter);
    return { waiter, cost };
  }

  #startOf({ kind }: Waiter): number {
    return Math.max(this.#virtualTime, this.#finishes.get(kind) ?? 0);
  }
}
