/** The interface through which final checks and scenarios observe and advance a simulation. */

import type { SeededRandom } from '../../../src/seeded-random.ts';
import type { SimScheduler } from '../../support/clock.ts';
import type { SimNetwork } from '../../support/network.ts';
import type { ClusterView } from './cluster-view.ts';

/** Time limit for anything that must complete once the faults have ended. */
export const RECOVERY_TIMEOUT_MS = 60_000;

export interface RunContext {
  readonly cluster: ClusterView;
  readonly scheduler: SimScheduler;
  readonly network: SimNetwork;
  /** Fork this stream; do not draw from it directly. */
  readonly random: SeededRandom;
  /** Advances time until the condition holds, checking invariants. Returns false on a timeout or a violation. */
  readonly until: (condition: () => boolean, limitMs: number) => Promise<boolean>;
  /** Reports a violation. Only the first one is kept. */
  readonly fail: (what: string) => void;
}
