/**
 * LevelDB has one thread to merge tables, and does what a caller asks for before what its writes need. While it is asked for one range after
 * the other, tables gather on the upper levels, each further range costs more for them, and at 12 new ones writes stand still.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import type { Db } from './level-range.js';

/** LevelDB begins to merge new tables when there are so many. */
const LEVEL0_TABLES = 4;
/** Of the first level, which is to have five: under a steady load some wait. */
const LEVEL1_TABLES = 16;
const POLL_MS = 50;
/** At least. */
const POLLS_MIN = 20;
/** Where more is written than LevelDB can merge it never catches up: it has so many times as long as it was kept from it. */
const WAIT_FACTOR = 3;

const tablesAt = (db: Db, level: number): number => Number(db.getProperty(`leveldb.num-files-at-level${level}`));

const isBehind = (db: Db): boolean => tablesAt(db, 0) >= LEVEL0_TABLES || tablesAt(db, 1) > LEVEL1_TABLES;

/** Has LevelDB do what is asked for, and then what its writes need. */
export async function compactAndYield(db: Db, work: () => Promise<void>): Promise<void> {
  const startMs = performance.now();
  await work();
  const polls = Math.max(POLLS_MIN, (WAIT_FACTOR * (performance.now() - startMs)) / POLL_MS);
  for (let poll = 0; poll < polls && isBehind(db); poll++) await sleep(POLL_MS);
}
