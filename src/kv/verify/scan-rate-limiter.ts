/**
 * Limits a verification scan to the requested byte rate and to half of the node's time. The second limit protects
 * clients when records are small and numerous.
 */
import type { Clock } from '../../raft/index.js';
import { delay } from '../rpc/waiting.js';

/** A page that takes longer was waiting for the disk, not using the CPU. */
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

  /** Resolves when the next page may be read. Time lost to a slow disk is not made up later. */
  async afterPage(bytes: number): Promise<void> {
    const workedMs = this.#clock.monotonicMs() - this.#resumedMs;
    const earlyMs = bytes / this.#bytesPerMs - workedMs;
    await delay(this.#clock, Math.max(earlyMs, Math.min(workedMs, MAX_YIELD_MS)));
    this.#resumedMs = this.#clock.monotonicMs();
  }
}
