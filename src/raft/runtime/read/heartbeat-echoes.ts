/**
 * Tokens that let a follower bound the age of a heartbeat without comparing clocks. The follower puts a token in each
 * heartbeat response and the leader echoes the latest one. A heartbeat was therefore sent after its token was issued,
 * however long it was delayed.
 */
import type { Random } from '../../ports.js';

/** Number of tokens whose issue times are remembered. */
const HISTORY = 1024;
const FIRST_MAX = 2 ** 48;

export class HeartbeatEchoes {
  readonly #sentMs = new Float64Array(HISTORY);
  readonly #first: number;
  #next: number;

  /** Starts at a random value, so that tokens from before a restart are not recognized. */
  constructor(random: Random) {
    this.#first = 1 + Math.floor(random.next() * FIRST_MAX);
    this.#next = this.#first;
  }

  issue(nowMs: number): number {
    this.#sentMs[this.#next % HISTORY] = nowMs;
    return this.#next++;
  }

  /** Returns when the token was issued, or null if it is unknown or too old. */
  sentAtMs(token: number): number | null {
    const known = token >= Math.max(this.#first, this.#next - HISTORY) && token < this.#next;
    return known ? this.#sentMs[token % HISTORY]! : null;
  }
}
