/**
 * A binary min-heap of events, ordered by time and then by `seq`. Times are kept in a separate array because as fields
 * they would be boxed doubles, costing two cache misses per comparison.
 */

export interface Timed {
  readonly atMs: number;
  readonly seq: number;
}

export class EventHeap<T extends Timed> {
  readonly #events: T[] = [];
  readonly #timesMs: number[] = [];

  /** The earliest event. */
  get top(): T | null {
    return this.#events.length === 0 ? null : this.#events[0]!;
  }

  /** Events must be pushed in order of increasing `seq`. */
  push(event: T): void {
    const events = this.#events;
    const timesMs = this.#timesMs;
    const { atMs } = event;
    let at = events.length;
    for (; at > 0 && atMs < timesMs[(at - 1) >> 1]!; at = (at - 1) >> 1) {
      events[at] = events[(at - 1) >> 1]!;
      timesMs[at] = timesMs[(at - 1) >> 1]!;
    }
    events[at] = event;
    timesMs[at] = atMs;
  }

  /** Removes `top`. The heap must not be empty. */
  pop(): void {
    const events = this.#events;
    const timesMs = this.#timesMs;
    const last = events.length - 1;
    let at = 0;
    for (let child = 1; child < last; child = 2 * at + 1) {
      if (child + 1 < last && this.#before(child + 1, child)) child++;
      if (!this.#before(child, last)) break;
      events[at] = events[child]!;
      timesMs[at] = timesMs[child]!;
      at = child;
    }
    events[at] = events[last]!;
    timesMs[at] = timesMs[last]!;
    events.pop();
    timesMs.pop();
  }

  #before(a: number, b: number): boolean {
    const timesMs = this.#timesMs;
    return timesMs[a]! < timesMs[b]! || (timesMs[a] === timesMs[b] && this.#events[a]!.seq < this.#events[b]!.seq);
  }
}
