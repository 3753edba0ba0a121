/**
 * A binary heap of events by time, and by `seq` among those of the same time. Times stand in an array of their own: as fields
 * each would be a number in a box, and every comparison two more misses of the cache.
 */

export interface Timed {
  readonly at_ms: number;
  readonly seq: number;
}

export class EventHeap<T extends Timed> {
  readonly #events: T[] = [];
  readonly #times_ms: number[] = [];

  /** The earliest. */
  get top(): T | null {
    return this.#events.length === 0 ? null : this.#events[0]!;
  }

  /** Its `seq` is higher than that of all before it. */
  push(event: T): void {
    const events = this.#events;
    const times_ms = this.#times_ms;
    const { at_ms } = event;
    let at = events.length;
    for (; at > 0 && at_ms < times_ms[(at - 1) >> 1]!; at = (at - 1) >> 1) {
      events[at] = events[(at - 1) >> 1]!;
      times_ms[at] = times_ms[(at - 1) >> 1]!;
    }
    events[at] = event;
    times_ms[at] = at_ms;
  }

  /** Takes `top` away; there is one. */
  pop(): void {
    const events = this.#events;
    const times_ms = this.#times_ms;
    const last = events.length - 1;
    let at = 0;
    for (let child = 1; child < last; child = 2 * at + 1) {
      if (child + 1 < last && this.#before(child + 1, child)) child++;
      if (!this.#before(child, last)) break;
      events[at] = events[child]!;
      times_ms[at] = times_ms[child]!;
      at = child;
    }
    events[at] = events[last]!;
    times_ms[at] = times_ms[last]!;
    events.pop();
    times_ms.pop();
  }

  #before(a: number, b: number): boolean {
    const times_ms = this.#times_ms;
    return times_ms[a]! < times_ms[b]! || (times_ms[a] === times_ms[b] && this.#events[a]!.seq < this.#events[b]!.seq);
  }
}
