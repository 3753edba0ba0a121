/** Chooses LevelDB's sizes from a node's memory and disk. See docs/design/storage.md, "Tuning". */
const MIB = 1024 * 1024;
/** LevelDB's default. */
export const SMALL_BUFFER_BYTES = 4 * MIB;
/** Up to 12 flushed memtables are compacted in one step, during which the node's other engines cannot flush. */
const MAX_BUFFER_BYTES = 24 * MIB;
/** On a smaller disk, the Raft log leaves too little space to compact large tables. */
const MIN_DISK_BYTES = 5 * 1024 * MIB;
/** The index and filter of an open table of 2 MiB, for values of 100 bytes. Larger values need less. */
const OPEN_TABLE_BYTES = MIB / 20;
/** An engine keeps its limit until it is reopened, so the first ones of a new node must leave memory for later ones. */
const MIN_SHARING_ENGINES = 8;
/** LevelDB's range for `max_open_files`, of which it sets 10 aside for other files than tables (db_impl.cc). */
const OPEN_FILES = { min: 74, max: 50_000, others: 10 };

/** Returns the limit for a single memtable. It is jittered so that a shard's replicas do not all compact at once. */
export const writeBufferBytesFor = (totalBytes: number, diskBytes: number): number =>
  diskBytes < MIN_DISK_BYTES
    ? SMALL_BUFFER_BYTES
    : Math.round(Math.min(totalBytes, MAX_BUFFER_BYTES) * (1 - Math.random() / 4));

/** Returns `max_open_files` for one of a node's `engines`, which share `indexBytes` of memory for their open tables. */
export function maxOpenFilesFor(indexBytes: number, engines: number): number {
  const tables = Math.floor(indexBytes / Math.max(engines, MIN_SHARING_ENGINES) / OPEN_TABLE_BYTES);
  return Math.min(OPEN_FILES.max, Math.max(OPEN_FILES.min, tables + OPEN_FILES.others));
}
