/**
 * Computes the latest time at which a replica's applied state was known to be complete. The leader reports commit
 * bounds periodically, and each takes effect once the replica has applied its index.
 */

/** Bounds arrive about once per tick. A replica that is further behind is too stale to be useful. */
const MAX_WAITING = 1024;

interface CommitBound {
  readonly index: number;
  readonly atMs: number;
}

export class Freshness {
  /** Bounds not reached yet, ascending by both index and time. */
  readonly #waiting: CommitBound[] = [];
  #asOfMs = Number.NEGATIVE_INFINITY;

  /** Records that nothing past `index` was committed at `atMs`. Also prunes the bounds that `applied` has reached. */
  note(index: number, atMs: number, applied: number): void {
    this.asOfMs(applied);
    const waiting = this.#waiting;
    if (atMs <= (waiting.at(-1)?.atMs ?? this.#asOfMs)) return;
    // A newer bound supersedes older ones with an equal or higher index.
    while (waiting.length > 0 && waiting.at(-1)!.index >= index) waiting.pop();
    if (index <= applied) this.#asOfMs = atMs;
    else if (waiting.length < MAX_WAITING) waiting.push({ index, atMs });
  }

  /** Returns the time as of which a state at `applied` is complete, or -Infinity if unknown. */
  asOfMs(applied: number): number {
    const waiting = this.#waiting;
    let done = 0;
    while (done < waiting.length && waiting[done]!.index <= applied) this.#asOfMs = waiting[done++]!.atMs;
    if (done > 0) waiting.splice(0, done);
    return this.#asOfMs;
  }
}
