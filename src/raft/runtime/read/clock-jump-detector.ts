/**
 * Whether the two clocks of a machine have parted. Where it sleeps, its monotonic clock stands still and its wall clock does
 * not; or the wall clock was set. Which of the two it was cannot be told.
 */
import type { Clock } from '../../ports.js';

/** Clocks that run on part by less between two looks, which must be no more than some seconds apart. */
const PARTED_MS = 1_000;

/** By how much the wall clock is ahead of the monotonic one: more by each sleep of the machine, or where the wall clock is set ahead. */
export const wallClockOffsetMs = (clock: Pick<Clock, 'wallMs' | 'monotonicMs'>): number =>
  clock.wallMs() - clock.monotonicMs();

export class ClockJumpDetector {
  readonly #clock: Clock;
  /** The wall clock minus the monotonic one, when they were last looked at. */
  #apartMs: number;

  constructor(clock: Clock) {
    this.#clock = clock;
    this.#apartMs = wallClockOffsetMs(clock);
  }

  /** By how much they have parted since the last look, in either direction; 0: they have not. */
  poll(monotonicMs: number): number {
    const apartMs = this.#clock.wallMs() - monotonicMs;
    const partedMs = Math.abs(apartMs - this.#apartMs);
    this.#apartMs = apartMs;
    return partedMs > PARTED_MS ? partedMs : 0;
  }
}
