/**
 * A slot that is larger than a batch may be goes alone. It takes a megabyte to be that, or thousands of keys, which no slot has here: so in
 * some runs batches are small.
 */
import { DRIVER_DEFAULTS, type DriverSettings } from '../../../../src/shardctrl/model/driver-settings.js';
import type { SimRandom } from '../../../support/random.js';

const LIKELIHOOD = 0.2;
/** Of a slot that clients contend for it is less; of others some fit. */
const SMALL: Pick<DriverSettings, 'batchKeys' | 'batchBytes'> = { batchKeys: 8, batchBytes: 1_000 };

export class SmallBatches {
  readonly #strikes: boolean;

  constructor(random: SimRandom) {
    this.#strikes = random.chance(LIKELIHOOD);
  }

  /** One simulation at a time in a process. */
  async during<T>(run: () => Promise<T>): Promise<T> {
    if (!this.#strikes) return run();
    const { batchKeys, batchBytes } = DRIVER_DEFAULTS;
    Object.assign(DRIVER_DEFAULTS, SMALL);
    try {
      return await run();
    } finally {
      Object.assign(DRIVER_DEFAULTS, { batchKeys, batchBytes });
    }
  }
}
