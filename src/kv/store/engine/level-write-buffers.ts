/**
 * How large the memtable of each engine of a node is.
 *
 * LevelDB merges a table into the level below once a hundred or so lookups have passed through it in vain ("seek compaction": `allowed_seeks` in its
 * version_set.cc, with no option against it). Every write here looks its key up, and a new table has keys from all over. So each memtable that is
 * written out has most of a shard rewritten, and only a larger one makes that rarer. Its size is fixed when the database is opened.
 */
const MIB = 1024 * 1024;
/** LevelDB's default. */
const SMALL_BYTES = 4 * MIB;
/** After a crash so much is read back from LevelDB's log before the engine opens. */
const LARGE_BYTES_MAX = 32 * MIB;
const LARGE_COUNT_MAX = 8;
/** An engine has two memtables while one is written out: with this they take an eighth of the memory at most. */
const MEMORY_BYTES_EACH = 16 * LARGE_BYTES_MAX;
/** On a smaller disk the shared log leaves too little free for LevelDB to merge tables that large (F36). */
const DISK_BYTES_MIN = 5 * 1024 * MIB;

/** How many engines of a node may have a large write buffer. Both sizes are of the whole, not of what is free. */
export const largeWriteBuffersFor = (memoryBytes: number, diskBytes: number): number =>
  diskBytes < DISK_BYTES_MIN ? 0 : Math.min(LARGE_COUNT_MAX, Math.floor(memoryBytes / MEMORY_BYTES_EACH));

/** The engines that are opened first get the large ones. */
export class WriteBuffers {
  readonly #largeCount: number;
  readonly #large = new Set<string>();

  constructor(largeCount: number) {
    this.#largeCount = largeCount;
  }

  /** In bytes. Large ones differ by chance: replicas of a shard write the same rows, and would all merge at the same moment. */
  acquire(engine: string): number {
    if (this.#large.size >= this.#largeCount) return SMALL_BYTES;
    this.#large.add(engine);
    return Math.round(LARGE_BYTES_MAX * (1 - Math.random() / 2));
  }

  release(engine: string): void {
    this.#large.delete(engine);
  }
}
