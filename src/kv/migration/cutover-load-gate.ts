/**
 * When to go on from the bulk of a copy to its freeze. For some seconds in a minute a node with few cores is crowded, mostly because LevelDB
 * merges tables, and two commits take longer than a pause may. To wait for the end of that holds up no client.
 */
import type { Clock } from '../../raft/index.js';
import { LOOK_MS } from './throttle.js';

/** A node that is at work for more of its time is crowded: each step takes several times as long as it does otherwise. */
const CROWDED = 0.85;
/** Copies of one plan end more often than this. After a longer time nobody knows whether it is the same crowd. */
const REMEMBERED_MS = 15_000;
/** LevelDB merges the tables of half a million keys within that time. What lasts longer is the load itself. */
const PASSING_MS = 4_000;
/** Of the time that a copy is given, for its answer: one that comes late is asked for again, from its first page on. */
const ANSWER_MS = 2_000;

/** One for all copies of a node. */
export class Lulls {
  readonly #clock: Clock;
  /** null: it was not crowded at the last look. */
  #crowdedSinceMs: number | null = null;
  #lookedMs = Number.NEGATIVE_INFINITY;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** How long to wait before asking again; 0: go on. `load`: as `CopyPace` says. `deadlineMs`: of the copy, monotonic. */
  waitMs(load: number | null, deadlineMs: number): number {
    if (load === null) return 0;
    const nowMs = this.#clock.monotonicMs();
    if (nowMs - this.#lookedMs > REMEMBERED_MS) this.#crowdedSinceMs = null;
    this.#lookedMs = nowMs;
    this.#crowdedSinceMs = load > CROWDED ? (this.#crowdedSinceMs ?? nowMs) : null;
    if (this.#crowdedSinceMs === null) return 0;
    return nowMs < Math.min(this.#crowdedSinceMs + PASSING_MS, deadlineMs - ANSWER_MS) ? LOOK_MS : 0;
  }
}
