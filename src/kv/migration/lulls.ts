/**
 * When to go on from the bulk of a copy to its freeze. For some seconds in a minute a node with few cores is crowded, mostly because LevelDB
 * merges tables, and two commits take longer than a pause may. To wait for the end of that holds up no client.
 */
import type { Clock } from '../../raft/index.js';
import { LOOK_MS } from './copy-pace.js';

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
  #crowdedSince_ms: number | null = null;
  #looked_ms = Number.NEGATIVE_INFINITY;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** How long to wait before asking again; 0: go on. `load`: as `CopyPace` says. `deadline_ms`: of the copy, monotonic. */
  wait_ms(load: number | null, deadline_ms: number): number {
    if (load === null) return 0;
    const now_ms = this.#clock.monotonic_ms();
    if (now_ms - this.#looked_ms > REMEMBERED_MS) this.#crowdedSince_ms = null;
    this.#looked_ms = now_ms;
    this.#crowdedSince_ms = load > CROWDED ? (this.#crowdedSince_ms ?? now_ms) : null;
    if (this.#crowdedSince_ms === null) return 0;
    return now_ms < Math.min(this.#crowdedSince_ms + PASSING_MS, deadline_ms - ANSWER_MS) ? LOOK_MS : 0;
  }
}
