/** Measures how long a leader's batches of proposals take to commit. */
import type { Entry, Term } from '../core/index.ts';
import type { DurationHistogram } from '../duration-histogram.ts';
import type { Clock } from '../ports.ts';

export class CommitTimer {
  readonly #clock: Clock;
  readonly #durations: DurationHistogram;
  /** The uncommitted batches of `#term`, which `maxUncommittedBytes` bounds. */
  #batches: { readonly lastIndex: number; readonly startMs: number }[] = [];
  #term = 0;

  constructor(clock: Clock, durations: DurationHistogram) {
    this.#clock = clock;
    this.#durations = durations;
  }

  proposed(lastIndex: number, term: Term): void {
    if (term !== this.#term) this.#batches = [];
    this.#term = term;
    this.#batches.push({ lastIndex, startMs: this.#clock.monotonicMs() });
  }

  committed(entries: readonly Entry[]): void {
    const last = entries.at(-1);
    // Entries of a later term may have replaced the batches.
    if (last?.term !== this.#term) return;
    while (this.#batches.length > 0 && this.#batches[0]!.lastIndex <= last.index) {
      this.#durations.record(this.#clock.monotonicMs() - this.#batches.shift()!.startMs);
    }
  }
}
