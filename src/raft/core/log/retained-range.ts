/**
 * The compacted entries that a leader's driver can still read from disk. Only their terms stay in memory, because every
 * Append names the term of the entry before it.
 */

import type { Term } from '../types.ts';
import type { LogView } from './log-view.ts';

export class RetainedRange {
  /** Where each term begins, ascending. The first run begins at `base`. */
  #runs: { first: number; readonly term: Term }[] = [];

  /** The entries after this index are retained. Null if none are. */
  get base(): number | null {
    return this.#runs[0]?.first ?? null;
  }

  /** Retains the entries in `(after, to]`. Call it before `log` is compacted to `to`. */
  set(log: LogView, after: number, to: number): void {
    if (after >= to) {
      this.#runs = [];
      return;
    }
    if (after < (this.base ?? log.base)) throw new Error(`invariant: entry ${after + 1} is retained after its release`);
    const runs = this.#runs;
    for (let first = log.base; first <= to;) {
      const term = log.termAt(first)!;
      if (runs.at(-1)?.term !== term) runs.push({ first, term });
      first = log.lastIndexWithTermAtMost(to, term) + 1;
    }
    while (runs.length > 1 && runs[1]!.first <= after) runs.shift();
    runs[0]!.first = after;
  }

  /** The term of a compacted entry, or null if it lies before `base`. */
  termAt(at: number): Term | null {
    return this.#runs.findLast(({ first }) => first <= at)?.term ?? null;
  }
}
