/**
 * Checks that after any power cut the log opens, reports no corruption and has all durable entries. It is tried on
 * copies, at moments that real power cuts rarely hit, such as the first syncs of a new log.
 */

import { LogCorruptError } from '../../../../src/raft/log/index.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import type { SimDisk } from '../../../support/disk.ts';
import type { DurableLog } from '../../../support/durable-log.ts';
import { recoverFrom } from '../../../support/sim-log.ts';
import { groupName } from '../invariant.ts';

/** Share of new logs that are checked before each of their first syncs. */
export const CHECKED_NEW_LOGS = 0.25;
/** Covers opening the log and its first writes. */
export const INITIAL_SYNCS = 4;

/** Returns the violation, or null. */
export function checkPowerCut(disk: SimDisk, durable: DurableLog, random: SeededRandom): string | null {
  try {
    const found = recoverFrom(disk.randomCrashCopy(random), random);
    for (const [group, { corruption }] of found)
      if (corruption !== null) return `would report ${groupName(group)} as corrupt: ${corruption}`;
    const missing = durable.missingIn(found);
    return missing === null ? null : `would lose data: ${missing}`;
  } catch (error) {
    if (error instanceof LogCorruptError) return `would not open: ${error.message}`;
    throw error;
  }
}
