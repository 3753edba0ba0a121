/**
 * Shares one memory budget among the memtables of a node's engines, like RocksDB's write buffer manager. Each memtable
 * may grow large, and the largest is flushed when together they exceed the budget.
 *
 * Large memtables matter because LevelDB compacts a table after about 100 lookups have missed in it (`allowed_seeks` in
 * version_set.cc, not configurable). Every write looks up its key and a new table spans the key space, so each flush
 * rewrites most of a shard.
 */
const MIB = 1024 * 1024;
/** LevelDB's default. */
export const SMALL_BUFFER_BYTES = 4 * MIB;
/** Bounds the log that LevelDB replays after a crash. */
const MAX_BUFFER_BYTES = 64 * MIB;
/** On a smaller disk, the Raft log leaves too little space to compact large tables. */
const MIN_DISK_BYTES = 5 * 1024 * MIB;

/** Returns the limit for a single memtable. It is jittered so that a shard's replicas do not all compact at once. */
export const writeBufferBytesFor = (totalBytes: number, diskBytes: number): number =>
  diskBytes < MIN_DISK_BYTES
    ? SMALL_BUFFER_BYTES
    : Math.round(Math.min(totalBytes, MAX_BUFFER_BYTES) * (1 - Math.random() / 4));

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
