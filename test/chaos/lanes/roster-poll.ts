/** Runs the membership check on each node's view of the cluster. */
import type { ClusterView } from '../../../src/kv/client/index.js';
import { ask } from './admin-call.js';
import { type Expected, flawsOf, type RosterFlaws, summed } from './roster-check.js';

interface Asked {
  readonly id: string;
  /** `http://host:port` */
  readonly http: string;
}

/** A node that does not respond counts as a problem. */
export async function flawsByAll(nodes: readonly Asked[], expected: Expected): Promise<RosterFlaws> {
  const found = await Promise.all(
    nodes.map(async ({ id, http }) => {
      const seen = await ask<ClusterView>(http, { method: 'GET', path: '/v1/cluster' });
      if (seen.kind !== 'ok')
        return { by: id, ghosts: [], lacks: [`cluster view unavailable (${seen.why})`], excused: [] };
      return { by: id, ...flawsOf(seen.value, expected) };
    }),
  );
  return summed(found);
}
