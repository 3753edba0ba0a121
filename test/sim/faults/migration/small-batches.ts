/**
 * In some runs, lowers the migration batch limits so that a slot can exceed them and must move alone. No simulated slot
 * reaches the production limits.
 */

import type { SeededRandom } from '../../../../src/seeded-random.ts';
import { DRIVER_DEFAULTS, type DriverSettings } from '../../../../src/shardctrl/model/driver-settings.ts';

const PROBABILITY = 0.2;
/** Smaller than a contended slot, but large enough for several others. */
const SMALL: Pick<DriverSettings, 'batchKeys' | 'batchBytes'> = { batchKeys: 8, batchBytes: 1_000 };

export class SmallBatches {
  readonly isEnabled: boolean;

  constructor(random: SeededRandom) {
    this.isEnabled = random.chance(PROBABILITY);
  }

  /** Overrides global defaults while `run` runs, so a process can run only one simulation at a time. */
  async during<T>(run: () => Promise<T>): Promise<T> {
    if (!this.isEnabled) return run();
    const { batchKeys, batchBytes } = DRIVER_DEFAULTS;
    Object.assign(DRIVER_DEFAULTS, SMALL);
    try {
      return await run();
    } finally {
      Object.assign(DRIVER_DEFAULTS, { batchKeys, batchBytes });
    }
  }
}
