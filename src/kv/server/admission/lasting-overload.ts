/**
 * Tells a client's burst from a lasting overload. A long queue absorbs a burst. In a lasting overload it serves no more
 * requests than a short one, but holds their memory, and keeps the node busy for seconds after the overload has ended.
 */

/** A shorter shortage may be a burst, which the client's retries can still get through. */
const MIN_SHORTAGE_MS = 6_000;
/** A long queue rejects requests in waves, which can be this far apart. */
const MAX_REJECTION_GAP_MS = 3_500;

export class LastingOverload {
  /** The number of pools in which the client has waiting requests. */
  #shortages = 0;
  #shortSinceMs = 0;
  #rejectedMs = Number.NEGATIVE_INFINITY;

  beginShortage(nowMs: number): void {
    if (this.#shortages++ === 0) this.#shortSinceMs = nowMs;
  }

  endShortage(): void {
    this.#shortages--;
  }

  /** @param isStalled the queue is not being served. That shows an outage, whose duration must not count as overload. */
  recordRejection(nowMs: number, isStalled: boolean): void {
    if (!isStalled) this.#rejectedMs = nowMs;
    else if (!this.isActive(nowMs)) this.#shortSinceMs = nowMs;
  }

  isActive(nowMs: number): boolean {
    return (
      this.#shortages > 0 &&
      nowMs - this.#shortSinceMs >= MIN_SHORTAGE_MS &&
      nowMs - this.#rejectedMs < MAX_REJECTION_GAP_MS
    );
  }
}
