/**
 * Finds the heaviest keys of a stream in bounded memory: weighted Space-Saving (Metwally, Agrawal and El Abbadi,
 * "Efficient computation of frequent and top-k elements in data streams", ICDT 2005).
 *
 * A fixed number of counters is kept in a min-heap. An untracked key takes over the smallest counter, and the count it
 * inherits becomes its `error`. Every key heavier than total weight / capacity is guaranteed to be tracked.
 */
interface Counter {
  key: string;
  count: number;
  error: number;
  index: number;
}

interface KeyCount {
  readonly key: string;
  /** Between the key's true weight and that weight plus `error`. */
  readonly count: number;
  readonly error: number;
}

export class SpaceSaving {
  readonly #capacity: number;
  readonly #counters = new Map<string, Counter>();
  readonly #heap: Counter[] = [];

  constructor(capacity: number) {
    this.#capacity = capacity;
  }

  /** `weight` must be positive. */
  add(key: string, weight: number): void {
    const known = this.#counters.get(key);
    if (known !== undefined) {
      known.count += weight;
      this.#siftDown(known);
    } else if (this.#heap.length < this.#capacity) {
      const counter: Counter = { key, count: weight, error: 0, index: this.#heap.length };
      this.#heap.push(counter);
      this.#counters.set(key, counter);
      this.#siftUp(counter);
    } else {
      const smallest = this.#heap[0]!;
      this.#counters.delete(smallest.key);
      smallest.key = key;
      smallest.error = smallest.count;
      smallest.count += weight;
      this.#counters.set(key, smallest);
      this.#siftDown(smallest);
    }
  }

  /** Upper bound on the weight of any untracked key. */
  get floor(): number {
    return this.#heap.length < this.#capacity ? 0 : this.#heap[0]!.count;
  }

  /** Multiplies all counts by a positive `factor`. */
  scale(factor: number): void {
    for (const counter of this.#heap) {
      counter.count *= factor;
      counter.error *= factor;
    }
  }

  /** The tracked keys, unordered. */
  entries(): readonly KeyCount[] {
    return this.#heap.map(({ key, count, error }) => ({ key, count, error }));
  }

  #put(counter: Counter, index: number): void {
    this.#heap[index] = counter;
    counter.index = index;
  }

  #siftUp(counter: Counter): void {
    let { index } = counter;
    while (index > 0) {
      const parent = this.#heap[(index - 1) >> 1]!;
      if (parent.count <= counter.count) break;
      this.#put(parent, index);
      index = (index - 1) >> 1;
    }
    this.#put(counter, index);
  }

  #siftDown(counter: Counter): void {
    let { index } = counter;
    for (;;) {
      const left = this.#heap[2 * index + 1];
      const right = this.#heap[2 * index + 2];
      const smallest = right !== undefined && right.count < left!.count ? right : left;
      if (smallest === undefined || smallest.count >= counter.count) break;
      const childIndex = smallest.index;
      this.#put(smallest, index);
      index = childIndex;
    }
    this.#put(counter, index);
  }
}
