/** Chooses LevelDB's sizes from a node's memory and disk. See docs/design/storage.md, "Tuning". */
import { levelBuild } from './level-build.js';

const MIB = 1024 * 1024;
/** LevelDB's defaults. */
export const SMALL_SIZES = { writeBufferBytes: 4 * MIB, tableBytes: 2 * MIB };
/** Bounds the log that LevelDB replays after a crash. */
const MAX_BUFFER_BYTES = 64 * MIB;
const LARGE_TABLE_BYTES = 4 * MIB;
/** On a smaller disk, the Raft log leaves too little space to compact large tables. */
const MIN_DISK_BYTES = 5 * 1024 * MIB;
/** An open table's index and filter, as a share of its size, for values of 100 bytes. Larger values need less. */
const INDEX_SHARE = 1 / 40;
/** An engine keeps its limit until it is reopened, so the first ones of a new node must leave memory for later ones. */
const MIN_SHARING_ENGINES = 8;
/** LevelDB's range for `max_open_files`, of which it sets 10 aside for other files than tables (db_impl.cc). */
const OPEN_FILES = { min: 74, max: 50_000, others: 10 };

/** Returns the limits for one memtable and one table, given the budget for all memtables. */
export function engineSizesFor(memtableBytes: number, diskBytes: number): typeof SMALL_SIZES {
  if (diskBytes < MIN_DISK_BYTES) return SMALL_SIZES;
  return {
    // Jittered, so that a shard's replicas do not all compact at once.
    writeBufferBytes: Math.round(Math.min(memtableBytes, MAX_BUFFER_BYTES) * (1 - Math.random() / 4)),
    // The published build maps 1,000 tables whatever their size, so larger ones would raise its resident memory.
    tableBytes: levelBuild().name === 'patched' ? LARGE_TABLE_BYTES : SMALL_SIZES.tableBytes,
  };
}

/** Returns `max_open_files` for one of a node's `engines`, which share `indexBytes` of memory for their open tables. */
export function maxOpenFilesFor(indexBytes: number, tableBytes: number, engines: number): number {
  const tables = Math.floor(indexBytes / Math.max(engines, MIN_SHARING_ENGINES) / (INDEX_SHARE * tableBytes));
  return Math.min(OPEN_FILES.max, Math.max(OPEN_FILES.min, tables + OPEN_FILES.others));
}
