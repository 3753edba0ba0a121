/** Dependencies and helpers shared by membership operations. */
import type { SimRandom } from '../../support/random.js';
import type { Journal } from '../journal.js';
import type { ClusterWatch } from '../watch/cluster-watch.js';
import { type AdminCall, ask, type Outcome } from './admin-call.js';

export interface DeedPorts {
  /** Endpoints of the current nodes, including ones that are joining or leaving. */
  readonly endpoints: () => readonly string[];
  readonly watch: ClusterWatch;
  readonly journal: Journal;
  /** Reports a violation. */
  readonly strange: (message: string) => void;
}

/** Calls a random node and reports an unexpected response. */
export async function askAnyone<T>(ports: DeedPorts, random: SimRandom, call: AdminCall): Promise<Outcome<T>> {
  const outcome = await ask<T>(random.pick(ports.endpoints()), call);
  if (outcome.kind === 'strange') ports.strange(outcome.why);
  return outcome;
}

export const endingOf = (outcome: Exclude<Outcome<unknown>, { kind: 'ok' }>): string =>
  `${outcome.kind}: ${outcome.why}`;
