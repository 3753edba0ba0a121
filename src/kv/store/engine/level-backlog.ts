/**
 * LevelDB has one thread to merge tables, and does what a caller asks for before what its writes need. While it is asked for one range after
 * the other, tables gather on the upper levels, each further range costs more for them, and at 12 new ones writes stand still.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import type { Db } from './level-range.js';

/** LevelDB begins to merge new tables when there are so many. */
const NEW_TABLES = 4;
/** Of the first level, which is to have five: under a steady load some wait. */
const FIRST_LEVEL_TABLES = 16;
const LOOK_EVERY_MS = 50;
/** At least. */
const LOOKS = 20;
/** Where more is written than LevelDB can merge it never catches up: it has so many times as long as it was kept from it. */
const PART = 3;

const tablesAt = (db: Db, level: number): number => Number(db.getProperty(`leveldb.num-files-at-level${level}`));

const isBehind = (db: Db): boolean => tablesAt(db, 0) >= NEW_TABLES || tablesAt(db, 1) > FIRST_LEVEL_TABLES;

/** Has LevelDB do what is asked for, and then what its writes need. */
export async function thenCatchUp(db: Db, work: () => Promise<void>): Promise<void> {
  const beganMs = performance.now();
  await work();
  const looks = Math.max(LOOKS, (PART * (performance.now() - beganMs)) / LOOK_EVERY_MS);
  for (let look = 0; look < looks && isBehind(db); look++) await sleep(LOOK_EVERY_MS);
}
