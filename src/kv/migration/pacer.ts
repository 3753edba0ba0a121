/**
 * Computes the delays between the pages of one copy or purge. While the node has clients, each page is followed by a
 * multiple of its own duration that grows with event loop utilization. Without clients, only the rate limit applies.
 */
import type { Clock } from '../../raft/index.js';

const DELAY_FACTOR_AT_HALF_LOAD = 8;
const MAX_DELAY_FACTOR = 30;
const MAX_DELAY_MS = 500;
/** The share of the time until the deadline that may be spent in delays. */
const DELAY_BUDGET_SHARE = 1 / 2;
/** The share of the remaining budget that one delay may use, so that a long copy speeds up and finishes in time. */
const MAX_BUDGET_SHARE_PER_DELAY = 1 / 10;
/** Shorter samples of utilization are too noisy. */
const MIN_SAMPLE_MS = 50;
const MAX_INFLIGHT_PAGES = 4;

/** Cumulative counters for the whole node. */
export interface NodeActivity {
  /** Client requests received. */
  readonly requests: () => number;
  /** Time that the event loop has been busy. */
  readonly busyMs: () => number;
}

export class Pacer {
  /** Monotonic. */
  readonly deadlineMs: number;
  readonly #clock: Clock;
  readonly #activity: NodeActivity;
  readonly #maxRate: number | null;
  readonly #startedMs: number;
  #sentBytes = 0;
  #delayBudgetMs: number;
  #lastSample: { readonly atMs: number; readonly requests: number; readonly busyMs: number };
  #hasClients = true;
  #utilization = 0;

  constructor(clock: Clock, activity: NodeActivity, maxRate: number | null, deadlineMs: number) {
    this.deadlineMs = deadlineMs;
    this.#clock = clock;
    this.#activity = activity;
    this.#maxRate = maxRate;
    this.#startedMs = clock.monotonicMs();
    this.#lastSample = { atMs: this.#startedMs, requests: activity.requests(), busyMs: activity.busyMs() };
    this.#delayBudgetMs = (deadlineMs - this.#startedMs) * DELAY_BUDGET_SHARE;
  }

  /** How many pages may currently be in flight. */
  get maxInflight(): number {
    return this.#hasClients || this.#maxRate !== null ? 1 : MAX_INFLIGHT_PAGES;
  }

  /**
   * Records a committed page and returns the milliseconds to wait before the next one.
   * @param fullness size relative to a full page; a nearly empty page spends its time queueing, not causing load
   */
  delayAfterPage(bytes: number, pageStartedMs: number, fullness: number): number {
    const nowMs = this.#clock.monotonicMs();
    this.#sample(nowMs);
    this.#sentBytes += bytes;
    const factor = 1 + (delayFactor(this.#utilization) - 1) * Math.min(1, fullness);
    const maxMs = Math.min(MAX_DELAY_MS, this.#delayBudgetMs * MAX_BUDGET_SHARE_PER_DELAY);
    const delayMs = this.#hasClients ? Math.min(factor * (nowMs - pageStartedMs), maxMs) : 0;
    this.#delayBudgetMs -= delayMs;
    if (this.#maxRate === null) return delayMs;
    const dueMs = this.#startedMs + (this.#sentBytes * 1000) / this.#maxRate;
    return Math.max(delayMs, dueMs - nowMs);
  }

  /** Recent event loop utilization from 0 to 1, or null if the node received no client requests in that time. */
  load(): number | null {
    const nowMs = this.#clock.monotonicMs();
    if (nowMs - this.#lastSample.atMs >= MIN_SAMPLE_MS) this.#sample(nowMs);
    return this.#hasClients ? this.#utilization : null;
  }

  #sample(atMs: number): void {
    const previous = this.#lastSample;
    const current = { atMs, requests: this.#activity.requests(), busyMs: this.#activity.busyMs() };
    const elapsedMs = atMs - previous.atMs;
    this.#hasClients = current.requests !== previous.requests;
    this.#utilization = elapsedMs <= 0 ? 0 : (current.busyMs - previous.busyMs) / elapsedMs;
    this.#lastSample = current;
  }
}

/**
 * The delay as a multiple of the page's duration. An M/M/1 server at utilization u holds u / (1 - u) requests. The
 * latency that a page adds is assumed to grow with the square of that.
 */
function delayFactor(utilization: number): number {
  const queue = utilization / Math.max(0, 1 - utilization);
  return Math.min(MAX_DELAY_FACTOR, Math.max(1, DELAY_FACTOR_AT_HALF_LOAD * queue ** 2));
}
