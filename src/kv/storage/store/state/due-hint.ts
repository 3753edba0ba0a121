/**
 * A lower bound on the due times in an expiry index. It lets an idle shard skip the expiry scan and a busy one skip
 * deleted rows. Local to this process.
 *
 * Due rows of unserved slots can number millions, so they are skipped once and revisited only when a slot becomes
 * served. A row applied just before a scan may not be in the engine yet, so recent rows also count for the next scan.
 */
export class DueHint {
  #fromMs = 0;
  /** The earliest time among rows added since the last scan began. */
  #recentMs = Number.POSITIVE_INFINITY;
  /** The earliest time among skipped rows. */
  #skippedMs = Number.POSITIVE_INFINITY;
  #scanning = false;

  rowAdded(timeMs: number): void {
    if (timeMs < this.#recentMs) this.#recentMs = timeMs;
  }

  /** Records a due row whose slot is not served. */
  rowSkipped(timeMs: number): void {
    if (timeMs < this.#skippedMs) this.#skippedMs = timeMs;
  }

  slotServed(): void {
    this.rowAdded(this.#skippedMs);
    this.#skippedMs = Number.POSITIVE_INFINITY;
  }

  mayBeDue(nowMs: number): boolean {
    return !this.#scanning && Math.min(this.#fromMs, this.#recentMs) <= nowMs;
  }

  /** Starts a scan and returns its start time. Returns null if nothing can be due or a scan is running. */
  begin(nowMs: number): number | null {
    if (!this.mayBeDue(nowMs)) return null;
    this.#scanning = true;
    this.#fromMs = Math.min(this.#fromMs, this.#recentMs);
    return this.#fromMs;
  }

  /** Returns and resets the earliest time among recent rows. Call at the start of a scan. */
  takeRecent(): number {
    const recentMs = this.#recentMs;
    this.#recentMs = Number.POSITIVE_INFINITY;
    return recentMs;
  }

  /** Ends a scan. No served slot has a row before `fromMs`, which may be Infinity. */
  end(fromMs: number): void {
    this.#scanning = false;
    this.#fromMs = fromMs;
  }
}
