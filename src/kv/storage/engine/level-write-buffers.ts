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

interface Memtable {
  bytes: number;
  /** The open snapshots that were taken while this memtable received the writes. */
  snapshots: number;
}

/** One snapshot of each engine can keep up to this multiple of the budget, because memtables grow until their flush. */
const RETAINED_BUDGETS = 2;

export class WriteBuffers {
  readonly #eachBytes: number;
  readonly #totalBytes: () => number;
  readonly #current = new Map<BufferOwner, Memtable>();
  #sumBytes = 0;
  /** The size of the memtables that were flushed, but stay in memory for snapshots. */
  #retainedBytes = 0;

  /** @param eachBytes The size at which LevelDB flushes a memtable by itself. */
  constructor(eachBytes: number, totalBytes: () => number) {
    this.#eachBytes = eachBytes;
    this.#totalBytes = totalBytes;
  }

  /** See `StateEngines.retainsTooMuch`. */
  get retainsTooMuch(): boolean {
    return this.#retainedBytes > RETAINED_BUDGETS * this.#totalBytes();
  }

  grow(owner: BufferOwner, bytes: number): void {
    const memtable = this.#memtableOf(owner);
    memtable.bytes += bytes;
    this.#sumBytes += bytes;
    if (memtable.bytes > this.#eachBytes) this.release(owner);
    if (this.#sumBytes <= this.#totalBytes()) return;
    const [largest] = [...this.#current].reduce((a, b) => (b[1].bytes > a[1].bytes ? b : a));
    this.release(largest);
    largest.evictMemtable();
  }

  /** Call when a memtable is flushed or closed. */
  release(owner: BufferOwner): void {
    const { bytes, snapshots } = this.#memtableOf(owner);
    this.#current.delete(owner);
    this.#sumBytes -= bytes;
    if (snapshots > 0) this.#retainedBytes += bytes;
  }

  /** Call when a snapshot is taken, which keeps the current memtable. Call the result once when the snapshot is closed. */
  retain(owner: BufferOwner): () => void {
    const memtable = this.#memtableOf(owner);
    memtable.snapshots++;
    return () => {
      if (--memtable.snapshots === 0 && this.#current.get(owner) !== memtable) this.#retainedBytes -= memtable.bytes;
    };
  }

  #memtableOf(owner: BufferOwner): Memtable {
    return this.#current.getOrInsert(owner, { bytes: 0, snapshots: 0 });
  }
}
