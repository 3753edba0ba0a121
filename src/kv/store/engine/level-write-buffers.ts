/**
 * Chooses the memtable size of each engine on a node.
 *
 * LevelDB compacts a table after about 100 lookups have missed in it (`allowed_seeks` in version_set.cc, not
 * configurable). Every write looks up its key and a new table spans the key space, so each memtable flush rewrites most
 * of a shard. Only a larger memtable makes that rarer, and its size is fixed at open.
 */
const MIB = 1024 * 1024;
/** LevelDB's default. */
const SMALL_BYTES = 4 * MIB;
/** Also bounds the log that LevelDB replays after a crash. */
const LARGE_BYTES_MAX = 32 * MIB;
const LARGE_COUNT_MAX = 8;
/** An engine holds two memtables during a flush. This limits them to an eighth of the memory. */
const MEMORY_BYTES_EACH = 16 * LARGE_BYTES_MAX;
/** On a smaller disk, the Raft log leaves too little space to compact large tables. */
const DISK_BYTES_MIN = 5 * 1024 * MIB;

/** Returns how many engines may have a large memtable, given the node's total memory and disk size. */
export const largeWriteBuffersFor = (memoryBytes: number, diskBytes: number): number =>
  diskBytes < DISK_BYTES_MIN ? 0 : Math.min(LARGE_COUNT_MAX, Math.floor(memoryBytes / MEMORY_BYTES_EACH));

/** Assigns the large memtables to the engines opened first. */
export class WriteBuffers {
  readonly #largeCount: number;
  readonly #large = new Set<string>();

  constructor(largeCount: number) {
    this.#largeCount = largeCount;
  }

  /** Returns a size in bytes. Large sizes are jittered so that a shard's replicas do not all compact at once. */
  acquire(engine: string): number {
    if (this.#large.size >= this.#largeCount) return SMALL_BYTES;
    this.#large.add(engine);
    return Math.round(LARGE_BYTES_MAX * (1 - Math.random() / 2));
  }

  release(engine: string): void {
    this.#large.delete(engine);
  }
}
