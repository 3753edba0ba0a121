/** Converts a node of the shard map to its API form, with its health as seen from this node. */
import { groupLabel, isReplacing, type NodeEntry, type ShardMap } from '../../../../shardctrl/index.js';
import { CERTIFICATE_DAYS, DAY_MS } from '../../../api/certificate-days.js';
import type { NodeView } from '../../../api/index.js';
import { describeProblem } from '../../../cluster/peers/node-health.js';
import type { AdminContext } from '../admin-context.js';

export function nodeView(node: NodeEntry, map: ShardMap, { self, liveness, health }: AdminContext): NodeView {
  const { id, http, peer, labels } = node;
  const contact = isReplacing(map, id) ? 'replacing' : id === self ? 'healthy' : liveness.state(id);
  const problems = health.problemsOf(id).map((problem) => ({
    cause: problem.cause,
    ...(problem.groups !== null && { groups: problem.groups.map(groupLabel) }),
    detail: describeProblem(problem),
  }));
  const ownState = map.draining.includes(id) ? 'draining' : problems.length > 0 ? 'degraded' : 'healthy';
  const expiresMs = (id === self ? liveness : liveness.lastHeartbeat(id))?.certificateExpiresMs;
  return {
    id,
    http,
    peer,
    labels,
    state: contact === 'healthy' ? ownState : contact,
    ...(problems.length > 0 && { problems }),
    since: new Date(liveness.stateSinceMs(id)).toISOString(),
    ...(expiresMs !== undefined && { certificate_expires: new Date(expiresMs).toISOString() }),
  };
}

export function certificateWarnings(nodes: readonly NodeView[], nowMs: number): string[] {
  return nodes.flatMap(({ id, certificate_expires: expires }) => {
    if (expires === undefined || Date.parse(expires) > nowMs + CERTIFICATE_DAYS.warning * DAY_MS) return [];
    return `the certificate of ${id} ${Date.parse(expires) > nowMs ? 'expires' : 'expired'} at ${expires}; renew it`;
  });
}
