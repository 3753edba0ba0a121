/** Converts a node of the shard map to its API form, with its health as seen from this node. */
import { groupLabel, isReplacing, type NodeEntry, type ShardMap } from '../../../../shardctrl/index.ts';
import type { NodeView } from '../../../api/index.ts';
import { withDetail } from '../../../cluster/peers/node-health.ts';
import type { AdminContext } from '../admin-context.ts';

export function nodeView(node: NodeEntry, map: ShardMap, { self, liveness, health }: AdminContext): NodeView {
  const { id, http, peer, labels } = node;
  const contact = isReplacing(map, id) ? 'replacing' : id === self ? 'healthy' : liveness.state(id);
  // A stall ends with the node's exit, and a restart will not help. It must not come to look like an ordinary outage.
  const stall = liveness.lastHeartbeat(id)?.problems?.filter(({ cause }) => cause === 'disk_stalled') ?? [];
  const isSilent = contact === 'down' || contact === 'suspect';
  const problems = (isSilent ? stall.map(withDetail) : health.reportedProblemsOf(id)).map((problem) => ({
    cause: problem.cause,
    ...(problem.groups !== null && { groups: problem.groups.map(groupLabel) }),
    detail: problem.detail,
  }));
  const ownState = map.draining.includes(id) ? 'draining' : problems.length > 0 ? 'degraded' : 'healthy';
  const { certificateExpiresMs: expiresMs, levelDb } = (id === self ? liveness : liveness.lastHeartbeat(id)) ?? {};
  return {
    id,
    http,
    peer,
    labels,
    state: contact === 'healthy' ? ownState : contact,
    ...(map.draining.includes(id) && { draining: true }),
    incarnation: node.incarnation,
    ...(problems.length > 0 && { problems }),
    since: new Date(liveness.stateSinceMs(id)).toISOString(),
    ...(expiresMs !== undefined && { certificate_expires: new Date(expiresMs).toISOString() }),
    ...(levelDb && { leveldb: levelDb.build }),
  };
}
