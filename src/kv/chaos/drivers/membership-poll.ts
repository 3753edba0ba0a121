/** Runs the membership check on each node's view of the cluster. */
import type { ClusterView } from '../../client/index.ts';
import { callAdmin } from '../support/admin-call.ts';
import { checkMembership, type Expected, type MembershipProblems, mergeReports } from './membership-check.ts';

interface NodeEndpoint {
  readonly id: string;
  /** `http://host:port` */
  readonly http: string;
}

export const NO_VIEW = 'cluster view unavailable';

/** A node that does not respond counts as a problem. */
export async function pollMembership(nodes: readonly NodeEndpoint[], expected: Expected): Promise<MembershipProblems> {
  const found = await Promise.all(
    nodes.map(async ({ id, http }) => {
      const seen = await callAdmin<ClusterView>(http, { method: 'GET', path: '/v1/cluster' });
      if (seen.kind !== 'ok') return { by: id, violations: [], unrepaired: [`${NO_VIEW} (${seen.reason})`] };
      return { by: id, ...checkMembership(seen.value, expected) };
    }),
  );
  return mergeReports(found);
}
