/** A FIFO queue of committed entries waiting to be applied. */
import type { Entry } from '../../core/index.ts';

/** The array is trimmed when at least this many entries, and more than half, are consumed. */
const TRIM_THRESHOLD = 4096;

export class ApplyQueue {
  #entries: Entry[] = [];
  #head = 0;
  #bytes = 0;

  get empty(): boolean {
    return this.#head === this.#entries.length;
  }

  get length(): number {
    return this.#entries.length - this.#head;
  }

  /** Total payload size. */
  get bytes(): number {
    return this.#bytes;
  }

  push(entries: readonly Entry[]): void {
    for (const entry of entries) {
      this.#entries.push(entry);
      this.#bytes += entry.data.length;
    }
  }

  /** Removes entries until either limit is reached. Returns at least one unless the queue is empty. */
  take(maxWeight: number, maxBytes: number, weigh: (entry: Entry) => number = () => 1): readonly Entry[] {
    const entries = this.#entries;
    const from = this.#head;
    let to = from;
    let bytes = 0;
    for (let weight = 0; to < entries.length && weight < maxWeight && bytes < maxBytes; to++) {
      weight += weigh(entries[to]!);
      bytes += entries[to]!.data.length;
    }
    this.#bytes -= bytes;
    const whole = from === 0 && to === entries.length;
    const taken = whole ? entries : entries.slice(from, to);
    this.#head = to;
    if (to === entries.length) {
      this.#entries = [];
      this.#head = 0;
    } else if (to >= TRIM_THRESHOLD && to * 2 > entries.length) {
      this.#entries = entries.slice(to);
      this.#head = 0;
    }
    return taken;
  }

  /** Returns taken entries to the front of the queue. */
  putBack(entries: readonly Entry[]): void {
    this.#entries.splice(this.#head, 0, ...entries);
    for (const entry of entries) this.#bytes += entry.data.length;
  }

  clear(): void {
    this.#entries = [];
    this.#head = 0;
    this.#bytes = 0;
  }
}
