/** Dependencies and helpers shared by membership operations. */

import type { SeededRandom } from '../../../seeded-random.ts';
import type { ClusterMonitor } from '../monitor/cluster-monitor.ts';
import type { Journal } from '../monitor/journal.ts';
import { type AdminCall, callAdmin, type Outcome } from '../support/admin-call.ts';

export interface AdminContext {
  /** Endpoints of the current nodes, including ones that are joining or leaving. */
  readonly endpoints: () => readonly string[];
  readonly monitor: ClusterMonitor;
  readonly journal: Journal;
  readonly reportViolation: (message: string) => void;
}

/** Calls a random node and reports an unexpected response. */
export async function callRandomNode<T>(
  ports: AdminContext,
  random: SeededRandom,
  call: AdminCall,
): Promise<Outcome<T>> {
  const outcome = await callAdmin<T>(random.pick(ports.endpoints()), call);
  if (outcome.kind === 'unexpected') ports.reportViolation(outcome.reason);
  return outcome;
}

export const describeFailure = (outcome: Exclude<Outcome<unknown>, { kind: 'ok' }>): string =>
  `${outcome.kind}: ${outcome.reason}`;
