/**
 * Lets LevelDB's automatic compaction catch up with writes and with manual compactions, which its one thread prefers.
 * Otherwise level 0 grows to 12 tables, and all writes stop until the levels below have drained. That can take a minute.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import type { Db } from '../level-binding.ts';

/** LevelDB's compaction trigger for level 0. */
const LEVEL0_TABLES = 4;
/** Level 1 targets five tables, but some backlog is normal under load. */
const LEVEL1_TABLES = 16;
const POLL_MS = 50;
const MIN_POLLS = 20;
/**
 * An overloaded LevelDB never catches up, so the wait is limited to this multiple of the manual compaction's duration.
 */
const WAIT_FACTOR = 3;
/** The delay of writes begins at this many tables in level 0, and grows by `factor` with each further table. */
const WRITE_DELAY = { tables: 6, msPerMib: 64, factor: 2.5, maxMs: 2_000 };

const tablesAt = (db: Db, level: number): number => Number(db.getProperty(`leveldb.num-files-at-level${level}`));

/** True while automatic compaction has a backlog. */
export const isBehind = (db: Db): boolean => tablesAt(db, 0) >= LEVEL0_TABLES || tablesAt(db, 1) > LEVEL1_TABLES;

/**
 * Returns how long to delay a write, so that writes slow down to the rate of compaction, as in RocksDB. LevelDB's own
 * delay of 1 ms per write has no effect on large batches.
 */
export function writeDelayMs(db: Db, bytes: number): number {
  const { tables, msPerMib, factor, maxMs } = WRITE_DELAY;
  const excess = tablesAt(db, 0) - tables;
  return excess < 0 ? 0 : Math.min(maxMs, (msPerMib * factor ** excess * bytes) / 2 ** 20);
}

/** Runs a manual compaction, then waits for the backlog to clear. */
export async function compactAndYield(db: Db, work: () => Promise<void>): Promise<void> {
  const startMs = performance.now();
  await work();
  const polls = Math.max(MIN_POLLS, (WAIT_FACTOR * (performance.now() - startMs)) / POLL_MS);
  for (let poll = 0; poll < polls && isBehind(db); poll++) await sleep(POLL_MS);
}
