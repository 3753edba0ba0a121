/**
 * Detects jumps of the wall clock relative to the monotonic clock. Either the host was suspended, which stops the
 * monotonic clock, or the wall clock was set. The two cases are indistinguishable.
 */
import type { Clock } from '../../ports.ts';

/** Exceeds normal drift, provided that polls are at most a few seconds apart. */
const JUMP_THRESHOLD_MS = 1_000;

/** Wall time minus monotonic time. Grows when the host is suspended or the wall clock is set forward. */
export const wallClockOffsetMs = (clock: Pick<Clock, 'wallMs' | 'monotonicMs'>): number =>
  clock.wallMs() - clock.monotonicMs();

export class ClockJumpDetector {
  readonly #clock: Clock;
  /** The offset at the last poll. */
  #offsetMs: number;

  constructor(clock: Clock) {
    this.#clock = clock;
    this.#offsetMs = wallClockOffsetMs(clock);
  }

  /** Returns the absolute size of the jump since the last poll in milliseconds, or 0. */
  poll(monotonicMs: number): number {
    const offsetMs = this.#clock.wallMs() - monotonicMs;
    const jumpMs = Math.abs(offsetMs - this.#offsetMs);
    this.#offsetMs = offsetMs;
    return jumpMs > JUMP_THRESHOLD_MS ? jumpMs : 0;
  }
}
