/**
 * As of when a replica's state is up to date: it has applied all that was committed at that moment. Its leader says now and
 * then how far that is; each such word counts from when the state is there.
 */

/** Words that wait: one for each tick, so a state that has more of them to wait for is older than anybody wants to see. */
const WAITING_MAX = 1024;

interface Word {
  readonly index: number;
  readonly atMs: number;
}

export class Freshness {
  /** Not applied yet; both `index` and `atMs` ascend. */
  readonly #waiting: Word[] = [];
  #asOfMs = Number.NEGATIVE_INFINITY;

  /**
   * Nothing that was committed at `atMs` lies beyond `index`; the state has everything up to `applied`. Words that this
   * satisfies make room here, for there may be nobody who asks how old the state is.
   */
  note(index: number, atMs: number, applied: number): void {
    this.asOfMs(applied);
    const waiting = this.#waiting;
    if (atMs <= (waiting.at(-1)?.atMs ?? this.#asOfMs)) return;
    // A newer word that asks for no more, perhaps of another leader, is worth more.
    while (waiting.length > 0 && waiting.at(-1)!.index >= index) waiting.pop();
    if (index <= applied) this.#asOfMs = atMs;
    else if (waiting.length < WAITING_MAX) waiting.push({ index, atMs });
  }

  /** For a state that has everything up to `applied`; -Infinity: not known. */
  asOfMs(applied: number): number {
    const waiting = this.#waiting;
    let done = 0;
    while (done < waiting.length && waiting[done]!.index <= applied) this.#asOfMs = waiting[done++]!.atMs;
    if (done > 0) waiting.splice(0, done);
    return this.#asOfMs;
  }
}
