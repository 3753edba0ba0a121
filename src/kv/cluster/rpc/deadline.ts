/** Time limits of requests. All steps of a request share one `Deadline`, so together they stay within its timeout. */
import type { Clock } from '../../../raft/index.js';

/**
 * Writes that may be older than this are dropped. After a host suspend or process pause, the client may have retried
 * elsewhere long ago, and the idempotency record that would detect the duplicate may have expired.
 */
export const MAX_REQUEST_AGE_MS = 60_000;

export class Deadline {
  readonly #clock: Pick<Clock, 'monotonicMs'>;
  readonly #atMs: number;

  constructor(clock: Pick<Clock, 'monotonicMs'>, timeoutMs: number) {
    this.#clock = clock;
    this.#atMs = clock.monotonicMs() + timeoutMs;
  }

  /** Never negative. */
  get remainingMs(): number {
    return Math.max(0, this.#atMs - this.#clock.monotonicMs());
  }

  /** True if at most `neededMs` remain. */
  isExpired(neededMs = 0): boolean {
    return this.remainingMs <= neededMs;
  }
}
