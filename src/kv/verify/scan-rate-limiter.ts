/**
 * How fast a view is read: no faster than asked for, and never more than half of the time, so that a node whose rows are small
 * and many still has the other half for its clients.
 */
import type { Clock } from '../../raft/index.js';
import { delay } from '../rpc/waiting.js';

/** A single page may have waited long for the disk: that is no work of this process. */
const MAX_YIELD_MS = 100;

export class ScanRateLimiter {
  readonly #clock: Clock;
  readonly #bytesPerMs: number;
  #resumedMs: number;

  constructor(clock: Clock, bytesPerS: number) {
    this.#clock = clock;
    this.#bytesPerMs = bytesPerS / 1_000;
    this.#resumedMs = clock.monotonicMs();
  }

  /** Resolves when the next page may be read after one of so many bytes. What a slow disk costs is not made up for. */
  async afterPage(bytes: number): Promise<void> {
    const workedMs = this.#clock.monotonicMs() - this.#resumedMs;
    const earlyMs = bytes / this.#bytesPerMs - workedMs;
    await delay(this.#clock, Math.max(earlyMs, Math.min(workedMs, MAX_YIELD_MS)));
    this.#resumedMs = this.#clock.monotonicMs();
  }
}
