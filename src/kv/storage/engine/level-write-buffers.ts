/**
 * Shares one memory budget among the memtables of a node's engines, like RocksDB's write buffer manager. Each memtable
 * may grow large, and the largest is flushed when together they exceed the budget.
 *
 * Large memtables matter because a new table spans the key space, so compacting it rewrites the whole level below.
 */

interface BufferOwner {
  /** Starts writing the memtable to a table. */
  evictMemtable(): void;
}

export class WriteBuffers {
  readonly #eachBytes: number;
  readonly #totalBytes: () => number;
  readonly #sizes = new Map<BufferOwner, number>();
  #sumBytes = 0;

  /** @param eachBytes The size at which LevelDB flushes a memtable by itself. */
  constructor(eachBytes: number, totalBytes: () => number) {
    this.#eachBytes = eachBytes;
    this.#totalBytes = totalBytes;
  }

  grow(owner: BufferOwner, bytes: number): void {
    const size = (this.#sizes.get(owner) ?? 0) + bytes;
    this.#sizes.set(owner, size);
    this.#sumBytes += bytes;
    if (size > this.#eachBytes) this.release(owner);
    if (this.#sumBytes <= this.#totalBytes()) return;
    const [largest] = [...this.#sizes].reduce((a, b) => (b[1] > a[1] ? b : a));
    this.release(largest);
    largest.evictMemtable();
  }

  /** Call when a memtable is flushed or closed. */
  release(owner: BufferOwner): void {
    this.#sumBytes -= this.#sizes.get(owner) ?? 0;
    this.#sizes.delete(owner);
  }
}
