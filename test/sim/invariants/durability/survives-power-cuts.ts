/**
 * Whatever a power cut leaves of a log opens, calls no group damaged, and has all that was durable (F32, F34). Tried on copies, in moments that
 * are too few for real power cuts to meet, such as the first syncs of a new log: there nothing older tells a torn tail from a loss.
 */
import { LogCorruptError } from '../../../../src/raft/log/index.js';
import type { SimDisk } from '../../../support/disk.js';
import type { DurableLog } from '../../../support/durable-log.js';
import type { SimRandom } from '../../../support/random.js';
import { recoverFrom } from '../../../support/sim-log.js';
import { nameOf } from '../invariant.js';

/** The share of new logs that are tried before each of their first syncs. */
export const WATCHED_BIRTHS = 0.25;
/** Of its opening, and of the first writes behind that. */
export const BIRTH_SYNCS = 4;

/** What is wrong, or null. */
export function powerCutFault(disk: SimDisk, durable: DurableLog, random: SimRandom): string | null {
  try {
    const found = recoverFrom(disk.randomCrashCopy(random), random);
    for (const [group, { damaged }] of found)
      if (damaged !== null) return `would call ${nameOf(group)} damaged: ${damaged}`;
    const missing = durable.missingIn(found);
    return missing === null ? null : `would have lost something: ${missing}`;
  } catch (error) {
    if (error instanceof LogCorruptError) return `would not open: ${error.message}`;
    throw error;
  }
}
