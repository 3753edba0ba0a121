/**
 * Lets LevelDB's automatic compaction catch up between manual compactions. LevelDB has one compaction thread and
 * prefers manual requests, so a series of them lets level 0 grow until writes stall at 12 tables.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import type { Db } from '../level-binding.js';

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

const tablesAt = (db: Db, level: number): number => Number(db.getProperty(`leveldb.num-files-at-level${level}`));

const isBehind = (db: Db): boolean => tablesAt(db, 0) >= LEVEL0_TABLES || tablesAt(db, 1) > LEVEL1_TABLES;

/** Runs a manual compaction, then waits for the backlog to clear. */
export async function compactAndYield(db: Db, work: () => Promise<void>): Promise<void> {
  const startMs = performance.now();
  await work();
  const polls = Math.max(MIN_POLLS, (WAIT_FACTOR * (performance.now() - startMs)) / POLL_MS);
  for (let poll = 0; poll < polls && isBehind(db); poll++) await sleep(POLL_MS);
}
