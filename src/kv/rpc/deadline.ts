/**
 * When a request has to be answered. One for all its steps: each gets what those before it have left, so that a request of
 * several steps does not take its time several times over.
 */
import type { Clock } from '../../raft/index.js';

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

  /** Never below zero. */
  get remainingMs(): number {
    return Math.max(0, this.#atMs - this.#clock.monotonicMs());
  }

  /** Nothing that takes `needed_ms` would be ready in time. */
  isExpired(neededMs = 0): boolean {
    return this.remainingMs <= neededMs;
  }
}
