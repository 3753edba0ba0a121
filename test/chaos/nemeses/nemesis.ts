/** A nemesis injects and heals one kind of fault. Register new ones in `registry.ts`. */
import type { SimRandom } from '../../support/random.js';
import type { Site } from '../site/site.js';

/** An optional testbed capability. */
export type Need = 'small disks' | 'fake clocks' | 'shaped links';

export interface Fault {
  /** Description, including the affected nodes. */
  readonly what: string;
  /** Undoes the fault where possible, without waiting for recovery. */
  heal(): Promise<void>;
}

export interface Nemesis {
  /** `family` or `family:variant`. */
  readonly name: string;
  readonly describe: string;
  readonly needs: readonly Need[];
  /** Returns null if there is no eligible target. */
  inject(site: Site, random: SimRandom): Promise<Fault | null>;
}

export const names = (ids: readonly string[]): string => ids.join(', ');
