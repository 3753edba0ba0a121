/**
 * Nonces that let a follower bound the age of a heartbeat without comparing clocks. The follower puts a nonce in each
 * heartbeat response and the leader echoes the latest one. A heartbeat was therefore sent after its nonce was issued,
 * however long it was delayed.
 */
import type { Random } from '../../ports.ts';

/** Number of nonces whose issue times are remembered. */
const HISTORY = 1024;
const MAX_FIRST_NONCE = 2 ** 48;

export class HeartbeatEchoes {
  readonly #sentMs = new Float64Array(HISTORY);
  readonly #first: number;
  #next: number;

  /** Starts at a random value, so that nonces from before a restart are not recognized. */
  constructor(random: Random) {
    this.#first = 1 + Math.floor(random.next() * MAX_FIRST_NONCE);
    this.#next = this.#first;
  }

  issue(nowMs: number): number {
    this.#sentMs[this.#next % HISTORY] = nowMs;
    return this.#next++;
  }

  /** Returns when the nonce was issued, or null if it is unknown or too old. */
  sentAtMs(nonce: number): number | null {
    const known = nonce >= Math.max(this.#first, this.#next - HISTORY) && nonce < this.#next;
    return known ? this.#sentMs[nonce % HISTORY]! : null;
  }
}
