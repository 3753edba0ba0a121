/** Repeats a request, with at most one in flight. */

/** The shortest pause between requests, however often `refresh` is called. */
const MIN_PAUSE_MS = 100;

export class Poller {
  readonly #request: (signal: AbortSignal) => Promise<void>;
  readonly #intervalMs: number | null;
  readonly #stopped = new AbortController();
  #timer: ReturnType<typeof setTimeout> | undefined;
  #inFlight = false;
  #refreshDue = false;

  /**
   * Makes the first request at once.
   * @param request must not reject
   * @param intervalMs the pause after each request, or null to repeat only on `refresh`
   */
  constructor(request: (signal: AbortSignal) => Promise<void>, intervalMs: number | null) {
    this.#request = request;
    this.#intervalMs = intervalMs;
    void this.#poll();
  }

  /** Starts a request soon. One in flight does not count, because it may have read an older state. */
  refresh(): void {
    if (this.#refreshDue) return;
    this.#refreshDue = true;
    if (!this.#inFlight) this.#schedule();
  }

  stop(): void {
    this.#stopped.abort();
    clearTimeout(this.#timer);
  }

  async #poll(): Promise<void> {
    this.#refreshDue = false;
    this.#inFlight = true;
    await this.#request(this.#stopped.signal);
    this.#inFlight = false;
    this.#schedule();
  }

  #schedule(): void {
    clearTimeout(this.#timer);
    const pauseMs = this.#refreshDue ? MIN_PAUSE_MS : this.#intervalMs;
    if (pauseMs !== null && !this.#stopped.signal.aborted) this.#timer = setTimeout(() => this.#poll(), pauseMs);
  }
}
