/** Paces all background work of a node at the rate that `RateController` sets. See docs/design/throttle.md. */
import type { Clock, GroupId, SnapshotThrottle, ThrottledJob, Timer, Work } from '../../../raft/index.ts';
import { FairQueue, MAX_TURN_COST, type Waiter } from './fair-queue.ts';
import { FairShare, targetFactor } from './fair-share.ts';
import type { RateController } from './rate-controller.ts';
import { costOf, type Priority, stepOf, WORK_KINDS, type WorkKind } from './work.ts';

/** Work may catch up on this much unused time, because timers fire late. More would allow bursts. */
const CREDIT_MS = 5;
/** The longest time by which work that cannot wait (see `charge`) delays paced work. */
const MAX_DEBT_MS = 1_000;
/** How long work pauses for a cutover. Bounded, because slots can stay frozen for long if their driver has crashed. */
const MAX_CUTOVER_YIELD_MS = 100;
const POLL_MS = 10;
/** A waiting job's priority can change, so it is checked at least this often. */
const RECHECK_MS = 250;
const IDLE_MS = 1_000;
/** A job with its own limit takes at least this many steps per second, so that its progress is steady. */
const MIN_STEPS_PER_S = 4;
/** The cost per second that the urgent work of a node gets under any load. */
const URGENT_RATE = 4 * 1024 * 1024;
/** For forecasts: the cost per second that work typically reaches if the clients leave the event loop idle. */
const TYPICAL_RATE = 24 * 1024 * 1024;
/** For forecasts: how much of that rate the fair share gives on a saturated event loop. */
const MIN_IDLE_SHARE = 1 / 4;

export interface JobOptions {
  /** The shard on which the job works, if a plan may have caused it. */
  readonly group?: GroupId;
  /** A limit for this job alone, which applies even without clients, and to fast plans. */
  readonly maxBytesPerS?: number | null;
  /** The rate without which the job would never finish. It applies even above the latency target and during probes. */
  readonly minRowsPerS?: number;
  /** Overrides the share of the job's kind. */
  readonly share?: number;
}

interface ThrottleOptions {
  readonly clock: Clock;
  readonly controller: Pick<
    RateController,
    'rate' | 'minRate' | 'isProbing' | 'utilization' | 'targetMs' | 'targetFor' | 'recordWork'
  >;
  /** True while a local replica has frozen slots, for which clients may be waiting. */
  readonly isCuttingOver: () => boolean;
  /** Called often while a job waits, and only if there are clients. */
  readonly priorityOf: (kind: WorkKind, group: GroupId | undefined) => Priority;
}

export class Throttle implements SnapshotThrottle {
  /** Totals since the node started. */
  readonly stats = Object.fromEntries(
    Object.keys(WORK_KINDS).map((kind) => [kind, { rows: 0, bytes: 0, waitedMs: 0 }]),
  ) as Record<WorkKind, { rows: number; bytes: number; waitedMs: number }>;
  readonly #options: ThrottleOptions;
  readonly #queue = new FairQueue();
  readonly #fairShare: FairShare;
  /** The monotonic time at which all work is paid for at the current rate. */
  #paidMs = Number.NEGATIVE_INFINITY;
  /** Like `#paidMs`, for paced work alone at the minimum rate, so that work received from peers cannot starve it. */
  #guaranteedMs = Number.NEGATIVE_INFINITY;
  /** Like `#paidMs`, for urgent work alone at `URGENT_RATE`. */
  #urgentMs = Number.NEGATIVE_INFINITY;
  #cutoverSinceMs: number | null = null;
  #checkedMs = 0;
  #timer: Timer | null = null;
  #isScheduled = false;

  constructor(options: ThrottleOptions) {
    this.#options = options;
    this.#fairShare = new FairShare(options.clock);
  }

  /** False while the cluster has no clients. */
  get isLimiting(): boolean {
    return Number.isFinite(this.#options.controller.rate);
  }

  start(
    kind: WorkKind,
    { group, maxBytesPerS, minRowsPerS = 0, share = WORK_KINDS[kind].share }: JobOptions = {},
  ): ThrottledJob {
    const { clock, controller, priorityOf } = this.#options;
    const limit = maxBytesPerS ?? Number.POSITIVE_INFINITY;
    const priority = (): Priority => (this.isLimiting ? priorityOf(kind, group) : 'normal');
    const waiters = new Set<Waiter>();
    let dueMs = clock.monotonicMs();
    let latestMs = minRowsPerS > 0 ? dueMs : Number.POSITIVE_INFINITY;
    let isCancelled = false;
    /** Ends the step that the job is taking on its fair share, if any. */
    let endStep: (() => void) | undefined;
    const hold = (): (() => void) => {
      const end = endStep;
      endStep = undefined;
      return () => {
        end?.();
        if (end !== undefined) this.#dispatchSoon();
      };
    };
    return {
      get step() {
        const { rows, bytes } = stepOf(kind, Number.isFinite(controller.rate) && priority() !== 'fast');
        return { rows, bytes: Math.min(bytes, Math.ceil(limit / MIN_STEPS_PER_S)) };
      },
      pace: (work) =>
        new Promise((resolve) => {
          if (isCancelled) return resolve();
          hold()();
          const startedMs = clock.monotonicMs();
          dueMs = Math.max(startedMs, dueMs + (1_000 * work.bytes) / limit);
          if (minRowsPerS > 0) latestMs += (1_000 * work.rows) / minRowsPerS;
          const resume = (end?: () => void): void => {
            endStep = end ?? endStep;
            waiters.delete(waiter);
            this.#count(kind, work, clock.monotonicMs() - startedMs);
            resolve();
          };
          const waiter = { kind, share, dueMs, latestMs, priority, resume, unpaidCost: costOf(kind, work) };
          waiters.add(waiter);
          this.#queue.add(waiter);
          this.#dispatchSoon();
        }),
      hold,
      cancel: () => {
        isCancelled = true;
        hold()();
        for (const waiter of waiters) this.#queue.release(waiter);
      },
    };
  }

  /** Accounts for work that cannot wait, such as a received page. Paced work slows down in its place. */
  charge(kind: WorkKind, work: Work): void {
    this.#count(kind, work, 0);
    this.#pay(costOf(kind, work), this.#options.clock.monotonicMs());
  }

  /** See `RateController`. */
  targetFor(planLatencyMs: number): number | null {
    return this.#options.controller.targetFor(planLatencyMs);
  }

  /**
   * How long the work is expected to take under the current load. 0 without clients.
   * @param planLatencyMs the latency limit of the plan that would do it
   */
  forecastMs(kind: WorkKind, work: Work, planLatencyMs: number | undefined): number {
    if (!this.isLimiting) return 0;
    const { controller } = this.#options;
    const idleShare = Math.max(MIN_IDLE_SHARE, 1 - controller.utilization);
    const rate = TYPICAL_RATE * idleShare * targetFactor(controller.targetFor(planLatencyMs));
    return (1_000 * costOf(kind, work)) / Math.max(controller.minRate, rate);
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
    const fromMs = Math.min(Math.max(this.#paidMs, nowMs - CREDIT_MS), nowMs + MAX_DEBT_MS);
    this.#paidMs = Math.max(this.#paidMs, fromMs + durationMs);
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
    const { clock } = this.#options;
    const nowMs = clock.monotonicMs();
    const yields = this.#yieldsToCutover(nowMs);
    const { waiters } = this.#queue;
    if (waiters.length === 0) return;
    const turnsMs = waiters.map((waiter) => this.#turnMs(waiter, nowMs));
    const delayMs = Math.max(Math.min(...turnsMs) - nowMs, yields ? POLL_MS : 0);
    if (delayMs > 0) {
      this.#timer = clock.after(Math.ceil(Math.min(delayMs, RECHECK_MS)), () => this.#dispatch());
      return;
    }
    this.#serve(
      waiters.filter((_, i) => turnsMs[i]! <= nowMs),
      nowMs,
    );
    this.#dispatchSoon();
  }

  #serve(candidates: readonly Waiter[], nowMs: number): void {
    const { minRate } = this.#options.controller;
    const isSharedTurn = this.#sharedTurnMs <= nowMs;
    const entitled = candidates.find(({ kind }) => this.#fairTurnMs(kind) <= nowMs);
    if (entitled !== undefined && this.isLimiting) {
      // The rest after the step is its price. The full cost of a large compaction would hold up all other work as well.
      this.#pay(Math.min(entitled.unpaidCost, 2 * MAX_TURN_COST), nowMs);
      this.#queue.release(entitled, this.#fairShare.beginStep(entitled.kind, entitled.share));
      return;
    }
    const { waiter, cost } = this.#queue.serve(candidates);
    const priority = waiter.priority();
    const after = (clockMs: number, rate: number): number =>
      Math.min(Math.max(clockMs, nowMs - CREDIT_MS), nowMs) + (1_000 * cost) / rate;
    this.#pay(cost, nowMs);
    // A turn granted for a job's priority or own minimum rate does not count against the minimum that all jobs share.
    if (isSharedTurn) this.#guaranteedMs = after(this.#guaranteedMs, minRate);
    if (priority === 'urgent') this.#urgentMs = after(this.#urgentMs, URGENT_RATE);
  }

  #fairTurnMs(kind: WorkKind): number {
    return this.#fairShare.turnMs(kind, this.#options.controller.targetMs);
  }

  get #sharedTurnMs(): number {
    return Math.min(this.#paidMs, this.#guaranteedMs);
  }

  /** The earliest time at which the waiter may have a turn. */
  #turnMs({ kind, dueMs, latestMs, priority }: Waiter, nowMs: number): number {
    const current = priority();
    if (current === 'fast') return dueMs;
    const urgentMs = current === 'urgent' ? this.#urgentMs : Number.POSITIVE_INFINITY;
    const pacedMs = Math.min(this.#sharedTurnMs, this.#fairTurnMs(kind), urgentMs);
    const probedMs = this.#options.controller.isProbing ? nowMs + POLL_MS : Number.NEGATIVE_INFINITY;
    return Math.max(dueMs, Math.min(latestMs, Math.max(pacedMs, probedMs)));
  }

  #yieldsToCutover(nowMs: number): boolean {
    // A cutover can end unnoticed while no work is waiting.
    if (nowMs - this.#checkedMs > IDLE_MS) this.#cutoverSinceMs = null;
    this.#checkedMs = nowMs;
    this.#cutoverSinceMs = this.#options.isCuttingOver() ? (this.#cutoverSinceMs ?? nowMs) : null;
    return this.#cutoverSinceMs !== null && nowMs < this.#cutoverSinceMs + MAX_CUTOVER_YIELD_MS;
  }
}
