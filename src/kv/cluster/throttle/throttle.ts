/** Paces all background work of a node at the rate that `RateController` sets. See docs/design/throttle.md. */
import type { Clock, SnapshotThrottle, ThrottledJob, Timer, Work } from '../../../raft/index.js';
import { FairQueue, type Waiter } from './fair-queue.js';
import type { RateController } from './rate-controller.js';
import { costOf, stepOf, WORK_KINDS, type WorkKind } from './work.js';

/** Unused time that may be made up, because timers fire late. More would allow bursts. */
const CREDIT_MS = 5;
/** Bounds how long work that did not wait holds back other work. */
const MAX_DEBT_MS = 1_000;
/** Bounded, because slots whose driver is gone can stay frozen for a long time. */
const MAX_CUTOVER_YIELD_MS = 100;
const POLL_MS = 10;
const IDLE_MS = 1_000;
/** A job with its own limit takes at least this many steps per second, so that its progress is steady. */
const MIN_STEPS_PER_S = 4;

interface ThrottleOptions {
  readonly clock: Clock;
  readonly controller: Pick<RateController, 'rate' | 'minRate' | 'isProbing' | 'recordWork'>;
  /** True while a local replica has frozen slots, for which clients may be waiting. */
  readonly isCuttingOver: () => boolean;
}

export class Throttle implements SnapshotThrottle {
  /** Totals since the node started. */
  readonly stats = Object.fromEntries(
    Object.keys(WORK_KINDS).map((kind) => [kind, { rows: 0, bytes: 0, waitedMs: 0 }]),
  ) as Record<WorkKind, { rows: number; bytes: number; waitedMs: number }>;
  readonly #options: ThrottleOptions;
  readonly #queue = new FairQueue();
  /** The monotonic time at which all work is paid for at the current rate. */
  #paidMs = Number.NEGATIVE_INFINITY;
  /** The same for paced work alone, at the minimum rate. Work received from peers therefore cannot starve it. */
  #guaranteedMs = Number.NEGATIVE_INFINITY;
  #cutoverSinceMs: number | null = null;
  #checkedMs = 0;
  #timer: Timer | null = null;
  #isScheduled = false;

  constructor(options: ThrottleOptions) {
    this.#options = options;
  }

  /** @param maxBytesPerS a limit for this job alone, which applies even without clients and below the minimum rate */
  start(kind: WorkKind, maxBytesPerS: number | null = null): ThrottledJob {
    const { clock, controller } = this.#options;
    const limit = maxBytesPerS ?? Number.POSITIVE_INFINITY;
    const waiters = new Set<Waiter>();
    let dueMs = clock.monotonicMs();
    let isCancelled = false;
    return {
      get step() {
        const { rows, bytes } = stepOf(kind, Number.isFinite(controller.rate));
        return { rows, bytes: Math.min(bytes, Math.ceil(limit / MIN_STEPS_PER_S)) };
      },
      pace: (work) =>
        new Promise((resolve) => {
          if (isCancelled) return resolve();
          const startedMs = clock.monotonicMs();
          dueMs = Math.max(startedMs, dueMs + (1_000 * work.bytes) / limit);
          const resume = (): void => {
            waiters.delete(waiter);
            this.#count(kind, work, clock.monotonicMs() - startedMs);
            resolve();
          };
          const waiter = { kind, dueMs, resume, unpaidCost: costOf(kind, work) };
          waiters.add(waiter);
          this.#queue.add(waiter);
          this.#dispatchSoon();
        }),
      cancel: () => {
        isCancelled = true;
        for (const waiter of waiters) this.#queue.release(waiter);
      },
    };
  }

  /** Accounts for work that cannot wait, such as a received page. Paced work slows down in its place. */
  charge(kind: WorkKind, work: Work): void {
    this.#count(kind, work, 0);
    this.#pay(costOf(kind, work), this.#options.clock.monotonicMs());
  }

  /** How long the work would take at the current rate. 0 without clients. */
  forecastMs(kind: WorkKind, work: Work): number {
    return (1_000 * costOf(kind, work)) / this.#options.controller.rate;
  }

  #count(kind: WorkKind, { rows, bytes }: Work, waitedMs: number): void {
    const stats = this.stats[kind];
    stats.rows += rows;
    stats.bytes += bytes;
    stats.waitedMs += waitedMs;
  }

  #pay(cost: number, nowMs: number): void {
    const { controller } = this.#options;
    controller.recordWork(cost);
    const durationMs = (1_000 * cost) / controller.rate;
    this.#paidMs = Math.min(Math.max(this.#paidMs, nowMs - CREDIT_MS), nowMs + MAX_DEBT_MS) + durationMs;
  }

  /** One turn per iteration of the event loop lets requests run in between. */
  #dispatchSoon(): void {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    this.#timer?.cancel();
    this.#options.clock.soon(() => {
      this.#isScheduled = false;
      this.#dispatch();
    });
  }

  #dispatch(): void {
    const { clock, controller } = this.#options;
    const nowMs = clock.monotonicMs();
    const delayMs = this.#delayMs(nowMs);
    if (delayMs > 0) {
      if (Number.isFinite(delayMs)) this.#timer = clock.after(Math.ceil(delayMs), () => this.#dispatch());
      return;
    }
    const cost = this.#queue.serve(nowMs);
    this.#pay(cost, nowMs);
    const fromMs = Math.min(Math.max(this.#guaranteedMs, nowMs - CREDIT_MS), nowMs);
    this.#guaranteedMs = fromMs + (1_000 * cost) / controller.minRate;
    this.#dispatchSoon();
  }

  /** The time until the next turn. Infinite if no work is waiting. */
  #delayMs(nowMs: number): number {
    const { controller, isCuttingOver } = this.#options;
    // A cutover can end unnoticed while no work is waiting.
    if (nowMs - this.#checkedMs > IDLE_MS) this.#cutoverSinceMs = null;
    this.#checkedMs = nowMs;
    this.#cutoverSinceMs = isCuttingOver() ? (this.#cutoverSinceMs ?? nowMs) : null;
    const yields = this.#cutoverSinceMs !== null && nowMs < this.#cutoverSinceMs + MAX_CUTOVER_YIELD_MS;
    const turnMs = Math.max(this.#queue.firstDueMs, Math.min(this.#paidMs, this.#guaranteedMs));
    return Math.max(turnMs - nowMs, yields || controller.isProbing ? POLL_MS : 0);
  }
}
