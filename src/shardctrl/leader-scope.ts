/**
 * Cancellation scope for tasks on the controller leader; it ends when leadership is lost. Drivers route their calls,
 * proposals and timers through it, so that a deposed leader sends nothing more and ignores late responses.
 */

import type { Clock, DurationHistogram, EventSink, Timer } from '../raft/index.ts';
import { DRIVER_DEFAULTS, type DriverSettings } from './model/driver-settings.ts';
import { isFinished, type PlanId, type PlanState } from './model/plan.ts';
import { type ShardPort, ShardUnavailable } from './model/shard-port.ts';
import type { ControllerCommand } from './state/commands/registry.ts';
import type { ControllerResult } from './state/commands/result.ts';
import type { ControllerPort, DriverTracer } from './state/driver-ports.ts';

/** Unwinds a task whose scope has ended. */
class ScopeEnded extends Error {
  override readonly name = 'TenureOver';
}

/** Notified when a shard stops or resumes responding, so that other work can proceed meanwhile. */
export interface StallListener {
  /** @param reason what the work is waiting for, or null once it continues */
  setStall(reason: string | null): void;
}

export const IGNORE_STALLS: StallListener = { setStall: () => {} };

/** Work of the controller that is blocked. `task` stays the same while `reason` changes. */
export interface Obstacle {
  readonly task: string;
  readonly reason: string;
}

/** When to stop retrying a call. */
export interface RetryLimit {
  /** Monotonic time; null means no deadline. */
  readonly deadlineMs: number | null;
  /** Checked between attempts and whenever the controller state changes. */
  readonly cancelled: () => boolean;
}

/** The timeout doubles with each attempt up to this limit, so that calls to slow disks eventually succeed. */
const MAX_CALL_TIMEOUT_MS = 16_000;

const NEVER = (): boolean => false;
export const FOREVER: RetryLimit = { deadlineMs: null, cancelled: NEVER };

export interface DriverOptions {
  readonly clock: Clock;
  readonly shards: ShardPort;
  readonly controller: ControllerPort;
  readonly event: EventSink;
  readonly tracer?: DriverTracer | undefined;
  /** Records how long each cutover froze its slots. */
  readonly pauses?: DurationHistogram;
  /** Whether the nodes' throttles are limiting background work. Default: never. */
  readonly hasClients?: () => boolean;
  readonly settings?: Partial<DriverSettings>;
}

export class LeaderScope {
  readonly clock: Clock;
  readonly shards: ShardPort;
  readonly controller: ControllerPort;
  readonly event: EventSink;
  readonly tracer: DriverTracer | undefined;
  readonly pauses: DurationHistogram | undefined;
  readonly hasClients: () => boolean;
  readonly settings: DriverSettings;
  #ended = false;
  #unsubscribe: (() => void) | null = null;
  readonly #timers = new Set<Timer>();

  constructor(options: DriverOptions) {
    this.clock = options.clock;
    this.shards = options.shards;
    this.controller = options.controller;
    this.event = options.event;
    this.tracer = options.tracer;
    this.pauses = options.pauses;
    this.hasClients = options.hasClients ?? (() => false);
    this.settings = { ...DRIVER_DEFAULTS, ...options.settings };
  }

  get ended(): boolean {
    return this.#ended;
  }

  end(): void {
    this.#ended = true;
    this.#unsubscribe?.();
    for (const timer of this.#timers) timer.cancel();
    this.#timers.clear();
  }

  throwIfEnded(): void {
    if (this.#ended) throw new ScopeEnded();
  }

  /**
   * Runs `reconcile` once at the start and after each state change, coalesced and outside the controller's apply round.
   * Returns a function that requests another run. Call at most once per scope.
   */
  reconcileOnChange(reconcile: () => void): () => void {
    let scheduled = false;
    const wake = (): void => {
      if (scheduled || this.#ended) return;
      scheduled = true;
      this.clock.soon(() => {
        scheduled = false;
        if (!this.#ended) reconcile();
      });
    };
    this.#unsubscribe = this.controller.onChange(wake);
    wake();
    return wake;
  }

  /** Like `reconcileOnChange`, for one supervised task at a time. `start` returns null if there is nothing to do. */
  runOnChange(name: string, start: () => Promise<void> | null): void {
    let running = false;
    const wake = this.reconcileOnChange(() => {
      const task = running ? null : start();
      if (task === null) return;
      running = true;
      void this.supervise(name, task).then(() => {
        running = false;
        wake();
      });
    });
  }

  /** Awaits a task. A failure must not crash the node, so it is logged and followed by a backoff. */
  async supervise(name: string, task: Promise<void>): Promise<void> {
    try {
      await task;
    } catch (error) {
      if (this.#ended) return;
      this.event('error', `${name} failed; will retry`, { err: error });
      await this.sleep(this.settings.backoffMaxMs);
    }
  }

  /** Never resolves if the scope ends first. */
  sleep(delayMs: number): Promise<void> {
    this.throwIfEnded();
    return new Promise((resolve) => {
      const timer = this.clock.after(delayMs, () => {
        this.#timers.delete(timer);
        resolve();
      });
      this.#timers.add(timer);
    });
  }

  /** The delay after the given failed attempt, counted from 1. */
  backoffMs(attempt: number): number {
    const { backoffMinMs, backoffMaxMs } = this.settings;
    return Math.min(backoffMaxMs, backoffMinMs * 2 ** Math.min(attempt - 1, 30));
  }

  /** Retries until the command is applied. It may end up in the log more than once. */
  async propose(command: ControllerCommand): Promise<ControllerResult> {
    for (let attempt = 1; ; attempt++) {
      this.throwIfEnded();
      const proposed = await this.controller.propose(command);
      this.throwIfEnded();
      if (proposed.kind === 'applied') return proposed.result;
      await this.sleep(this.backoffMs(attempt));
    }
  }

  /**
   * Retries a shard call until it gets a response. Returns null at the deadline or on cancellation, even if a call is
   * in flight. `call` must be idempotent, because an attempt that timed out may still take effect.
   */
  async retry<T>(
    listener: StallListener,
    call: (timeoutMs: number) => Promise<T>,
    limit: RetryLimit = FOREVER,
    timeoutMs: number = this.settings.callTimeoutMs,
  ): Promise<T | null> {
    for (let attempt = 1; ; attempt++) {
      this.throwIfEnded();
      const remainingMs = this.#remainingMs(limit);
      if (remainingMs <= 0 || limit.cancelled()) return null;
      const grownMs = Math.max(timeoutMs, Math.min(MAX_CALL_TIMEOUT_MS, timeoutMs * 2 ** (attempt - 1)));
      const limitMs = Math.min(grownMs, remainingMs);
      const response = await this.#attempt(() => call(limitMs), limit.cancelled);
      this.throwIfEnded();
      if (response === 'cancelled') return null;
      if (!(response instanceof ShardUnavailable)) {
        listener.setStall(null);
        return response.value;
      }
      // A very short timeout is no evidence that the shard is stalled.
      if (2 * limitMs >= this.settings.callTimeoutMs) listener.setStall(response.message);
      await this.sleep(Math.max(0, Math.min(this.backoffMs(attempt), this.#remainingMs(limit))));
    }
  }

  /** Like `retry`, but gives up after one call timeout. */
  tryCall<T>(call: (timeoutMs: number) => Promise<T>): Promise<T | null> {
    const deadlineMs = this.clock.monotonicMs() + this.settings.callTimeoutMs;
    return this.retry(IGNORE_STALLS, call, { deadlineMs, cancelled: NEVER });
  }

  async #attempt<T>(
    call: () => Promise<T>,
    cancelled: RetryLimit['cancelled'],
  ): Promise<{ readonly value: T } | 'cancelled' | ShardUnavailable> {
    let unsubscribe = (): void => undefined;
    try {
      const response = call().then((value) => ({ value }));
      if (cancelled === NEVER) return await response;
      const stop = new Promise<'cancelled'>((resolve) => {
        unsubscribe = this.controller.onChange(() => {
          if (cancelled()) resolve('cancelled');
        });
      });
      return await Promise.race([response, stop]);
    } catch (error) {
      if (error instanceof ShardUnavailable) return error;
      throw error;
    } finally {
      unsubscribe();
    }
  }

  #remainingMs(limit: RetryLimit): number {
    return limit.deadlineMs === null ? Number.POSITIVE_INFINITY : limit.deadlineMs - this.clock.monotonicMs();
  }

  /** Returns the plan, or null if it has finished. */
  runningPlan(id: PlanId): PlanState | null {
    const plan = this.controller.state().runningPlan();
    return plan === null || plan.id !== id || isFinished(plan) ? null : plan;
  }

  /** True if the plan starts no more batches because it failed, was cancelled or has finished. */
  isPlanEnding(id: PlanId): boolean {
    const plan = this.runningPlan(id);
    return plan === null || plan.ending !== null;
  }

  untilPlanEnds(id: PlanId): RetryLimit {
    return { deadlineMs: null, cancelled: () => this.isPlanEnding(id) };
  }
}
