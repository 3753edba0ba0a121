/**
 * How hard the bulk of a copy works. Beside clients: one page at a time, and then a rest, as long as the page took where the node
 * has time to spare, and many times as long where it has none; a page that waits behind what clients ask for takes long
 * anyway, so what was measured is how busy the node was since the last page, whoever kept it busy. Where nobody asks for
 * anything: several pages at once, without a rest. And never more bytes than the plan's rate allows.
 */
import type { Clock } from '../../raft/index.js';

/** So many times as long as a page took, where the node is at work for half of its time. */
const RESTS_AT_HALF = 8;
const RESTS_MAX = 30;
const REST_MS_MAX = 500;
/**
 * Half of the time that a copy is given is for resting, and of what is left of that no rest takes more than this share: whoever
 * has many pages rests less and less, and comes to an end.
 */
const RESTING_SHARE = 1 / 2;
const REST_SHARE_MAX = 1 / 10;
/** Long enough to tell how busy a node is. */
export const LOOK_MS = 100;
/** Of 32 KiB each. */
const PAGES_AT_ONCE = 4;

/** What a node is asked for, and what it does. */
export interface NodeWork {
  /** How many requests of clients it has taken. */
  readonly requests: () => number;
  /** For how long its event loop has been at work, milliseconds. */
  readonly busyMs: () => number;
}

export interface CopyPaceOptions extends NodeWork {
  readonly clock: Clock;
  /** Bytes a second; null: no limit. */
  readonly maxRate: number | null;
  /** Monotonic: when it has to be done; Infinity: when it is done. */
  readonly deadlineMs: number;
}

export class CopyPace {
  readonly #options: CopyPaceOptions;
  readonly #beganMs: number;
  #sentBytes = 0;
  #requests: number;
  #lookedMs: number;
  #busyMs: number;
  #restLeftMs: number;
  #alone = false;
  /** Of the node between the last two looks, from 0 to 1. */
  #utilization = 0;

  constructor(options: CopyPaceOptions) {
    this.#options = options;
    this.#beganMs = this.#lookedMs = options.clock.monotonicMs();
    this.#requests = options.requests();
    this.#busyMs = options.busyMs();
    this.#restLeftMs = (options.deadlineMs - this.#beganMs) * RESTING_SHARE;
  }

  /** How many pages may be on their way. */
  get atOnce(): number {
    return this.#alone && this.#options.maxRate === null ? PAGES_AT_ONCE : 1;
  }

  /**
   * How long to rest after a page of so many bytes that was begun then and has been confirmed. `fullness`: its part of a whole page; how long a
   * page took that holds next to nothing only says how long things wait there.
   */
  restMs(bytes: number, pageBeganMs: number, fullness: number): number {
    const { clock, maxRate } = this.#options;
    const nowMs = clock.monotonicMs();
    this.#look(nowMs);
    this.#sentBytes += bytes;
    const rests = 1 + (restsAt(this.#utilization) - 1) * Math.min(1, fullness);
    const mostMs = Math.min(REST_MS_MAX, this.#restLeftMs * REST_SHARE_MAX);
    const fairMs = this.#alone ? 0 : Math.min(rests * (nowMs - pageBeganMs), mostMs);
    this.#restLeftMs -= fairMs;
    if (maxRate === null) return fairMs;
    const dueMs = this.#beganMs + (this.#sentBytes * 1000) / maxRate;
    return Math.max(fairMs, dueMs - nowMs);
  }

  /**
   * For what share of its time the node is at work; null: it has no clients. As of the last page, or of the time since where that is long enough
   * to tell.
   */
  load(): number | null {
    const nowMs = this.#options.clock.monotonicMs();
    if (nowMs - this.#lookedMs >= LOOK_MS / 2) this.#look(nowMs);
    return this.#alone ? null : this.#utilization;
  }

  #look(nowMs: number): void {
    const [requests, busyMs] = [this.#options.requests(), this.#options.busyMs()];
    const passedMs = nowMs - this.#lookedMs;
    this.#alone = requests === this.#requests;
    this.#utilization = passedMs <= 0 ? 0 : (busyMs - this.#busyMs) / passedMs;
    this.#requests = requests;
    this.#busyMs = busyMs;
    this.#lookedMs = nowMs;
  }
}

/**
 * How many times as long as the page took. Of a server that is busy for the share u of its time, u / (1 - u) requests wait or are served (M/M/1):
 * what a page adds to their waiting is taken to grow with the square of that.
 */
function restsAt(utilization: number): number {
  const queue = utilization / Math.max(0, 1 - utilization);
  return Math.min(RESTS_MAX, Math.max(1, RESTS_AT_HALF * queue ** 2));
}
