/** A nemesis injects and heals one kind of fault. Register new ones in `registry.ts`. */
import type { SimRandom } from '../../../src/kv/chaos/support/random.js';
import type { Testbed } from '../testbed/testbed.js';

/** An optional testbed capability. */
export type Capability = 'small disks' | 'fake clocks' | 'shaped links';

export interface Fault {
  /** Description, including the affected nodes. */
  readonly what: string;
  /** Undoes the fault where possible, without waiting for recovery. */
  heal(): Promise<void>;
}

export interface Nemesis {
  /** `family` or `family:variant`. */
  readonly name: string;
  readonly description: string;
  readonly needs: readonly Capability[];
  /** Returns null if there is no eligible target. */
  inject(testbed: Testbed, random: SimRandom): Promise<Fault | null>;
}

export const names = (ids: readonly string[]): string => ids.join(', ');
