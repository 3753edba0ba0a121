/** Tracks which entries of one log are known to be gone, and from when on a deletion may have removed each. */
import type { Call } from '../calls.ts';

/** A broken server can report any range. Its first positions are enough to show that. */
const MAX_RANGE_ENTRIES = 1_000_000;

export class Removals {
  /** By position, the first call to show that the entry is gone. */
  readonly gone = new Map<number, Call>();
  /** All lower positions are in `gone`. */
  #firstKept = 1;
  readonly #deletions: { readonly before: number; readonly callMs: number }[] = [];

  /** Records that the entries from `first` to `last` were gone when the call returned. */
  addGone(first: number, last: number, call: Call): void {
    const start = Math.max(first, this.#firstKept);
    for (let position = start; position <= Math.min(last, start + MAX_RANGE_ENTRIES); position++)
      this.gone.getOrInsert(position, call);
    while (this.gone.has(this.#firstKept)) this.#firstKept++;
  }

  /**
   * A deletion counts whatever its outcome, and for ever: it takes several requests, and one that the client has
   * repeated can still arrive after the call has returned.
   * @param before null if it deletes all entries
   */
  addDeletion(before: number | null, { callMs }: Call): void {
    this.#deletions.push({ before: before ?? Number.POSITIVE_INFINITY, callMs });
  }

  /** Returns a test of whether a deletion that began before `atMs` covers a position, which is at most `last`. */
  deletable(last: number): (position: number, atMs?: number) => boolean {
    const sinceMs: number[] = [];
    for (const { before, callMs } of this.#deletions.toSorted((a, b) => a.callMs - b.callMs))
      while (sinceMs.length < Math.min(before, last + 1)) sinceMs.push(callMs);
    return (position, atMs = Number.POSITIVE_INFINITY) => position < sinceMs.length && sinceMs[position]! <= atMs;
  }
}
