/** What those have of a simulation who look at its cluster once the faults are over. */

import type { SimScheduler } from '../../support/clock.js';
import type { SimNetwork } from '../../support/network.js';
import type { SimRandom } from '../../support/random.js';
import type { ClusterView } from './cluster-view.js';

/** Whatever is to come about in calm has so long. */
export const CALM_LIMIT_MS = 60_000;

export interface Run {
  readonly cluster: ClusterView;
  readonly scheduler: SimScheduler;
  readonly network: SimNetwork;
  /** To be forked, not drawn from. */
  readonly random: SimRandom;
  /** Lets time go by, all invariants watching. False: the limit has passed, or something is violated. */
  readonly until: (condition: () => boolean, limitMs: number) => Promise<boolean>;
  /** Only the first violation counts. */
  readonly fail: (what: string) => void;
}
