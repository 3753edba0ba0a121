/** Time limits of requests. All steps of a request share one `Deadline`, so together they stay within its timeout. */
import type { Clock, Timer } from '../../../raft/index.ts';
import { delay } from './waiting.ts';

/**
 * Writes that may be older than this are dropped. After a host suspend or process pause, the client may have retried
 * elsewhere long ago, and the idempotency record that would detect the duplicate may have expired.
 */
export const MAX_REQUEST_AGE_MS = 60_000;

/**
 * Call when a write begins to wait. Returns a test of whether it may still be proposed. Timers and the monotonic clock
 * stop during a host suspend, so a wait can outlast its timeout by any time, and only the wall clock shows that.
 */
export function trackAge(clock: Pick<Clock, 'wallMs'>): () => boolean {
  const sinceMs = clock.wallMs();
  return () => clock.wallMs() - sinceMs <= MAX_REQUEST_AGE_MS;
}

const CANCELLATION_POLL_MS = 250;

export class Deadline {
  readonly #clock: Clock;
  readonly #atMs: number;
  readonly #isCancelled: (() => boolean) | undefined;

  /** @param isCancelled true once nobody needs the result, which expires the deadline early */
  constructor(clock: Clock, timeoutMs: number, isCancelled?: () => boolean) {
    this.#clock = clock;
    this.#atMs = clock.monotonicMs() + timeoutMs;
    this.#isCancelled = isCancelled;
  }

  /** The time until the deadline, or 0 once it has passed. */
  get remainingMs(): number {
    return Math.max(0, this.#atMs - this.#clock.monotonicMs());
  }

  /** Shortens the timeout of a step to the time that remains, but not below 1 ms. */
  limit(timeoutMs: number): number {
    return Math.max(1, Math.min(timeoutMs, Math.ceil(this.remainingMs)));
  }

  /** True if at most `neededMs` remain, or after cancellation. */
  isExpired(neededMs = 0): boolean {
    return this.remainingMs <= neededMs || this.#isCancelled?.() === true;
  }

  /**
   * Waits before a retry or the next poll, and resolves to false if the deadline has expired by then. It does not wait
   * if that would leave no more than `neededMs`.
   */
  async wait(delayMs: number, neededMs = 0): Promise<boolean> {
    if (this.isExpired(delayMs + neededMs)) return false;
    await delay(this.#clock, delayMs);
    return !this.isExpired();
  }

  /** Calls `expired` at the deadline, or soon after cancellation. */
  onExpiry(expired: () => void): Timer {
    const poll = (): Timer =>
      this.#clock.after(this.limit(CANCELLATION_POLL_MS), () => {
        if (this.isExpired()) expired();
        else timer = poll();
      });
    let timer = poll();
    return { cancel: () => timer.cancel() };
  }
}
