/**
 * Below which time no row of a table of expiry can be due: what lets an idle shard look for due keys without reading anything, and
 * lets a busy one skip the rows that went before. A hint of this process, not part of the state.
 *
 * Rows of slots that are not served stay where they are, due or not. A slot that comes or goes may have a million of them: they are passed
 * over once, and again when a slot has come to be served.
 *
 * A row that was applied just before a scan may not be in the engine yet and be missed by it; so what came in since the
 * previous scan counts for the next one as well.
 */
export class DueHint {
  #fromMs = 0;
  /** The earliest among the rows that came since the latest scan began. */
  #recentMs = Number.POSITIVE_INFINITY;
  /** The earliest row that was passed over. */
  #skippedMs = Number.POSITIVE_INFINITY;
  #scanning = false;

  /** A row that expires at `time_ms` was written. */
  rowAdded(timeMs: number): void {
    if (timeMs < this.#recentMs) this.#recentMs = timeMs;
  }

  /** A row of this time is due, and nothing is to be done about it: its slot is not served. */
  rowSkipped(timeMs: number): void {
    if (timeMs < this.#skippedMs) this.#skippedMs = timeMs;
  }

  /** A slot is served from now on. */
  slotServed(): void {
    this.rowAdded(this.#skippedMs);
    this.#skippedMs = Number.POSITIVE_INFINITY;
  }

  mayBeDue(nowMs: number): boolean {
    return !this.#scanning && Math.min(this.#fromMs, this.#recentMs) <= nowMs;
  }

  /** Where to begin; null: nothing can be due at `nowMs`, or a scan is under way. */
  begin(nowMs: number): number | null {
    if (!this.mayBeDue(nowMs)) return null;
    this.#scanning = true;
    this.#fromMs = Math.min(this.#fromMs, this.#recentMs);
    return this.#fromMs;
  }

  /** The rows that had come before the scan; call when it begins. */
  takeRecent(): number {
    const recentMs = this.#recentMs;
    this.#recentMs = Number.POSITIVE_INFINITY;
    return recentMs;
  }

  /** `fromMs`: nothing below it is left of slots that are served; Infinity: nothing at all. */
  end(fromMs: number): void {
    this.#scanning = false;
    this.#fromMs = fromMs;
  }
}
