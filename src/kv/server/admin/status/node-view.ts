/** Converts a node of the shard map to its API form, with its health as seen from this node. */
import type { NodeId } from '../../../../raft/index.js';
import { isReplacing, type NodeEntry, type ShardMap } from '../../../../shardctrl/index.js';
import { CERTIFICATE_DAYS, DAY_MS } from '../../../api/certificate-days.js';
import type { NodeView } from '../../../api/index.js';
import type { NodeLiveness } from '../../../cluster/peers/node-liveness.js';

export function nodeView(node: NodeEntry, map: ShardMap, liveness: NodeLiveness, self: NodeId): NodeView {
  const { id, http, peer, labels } = node;
  const health = isReplacing(map, id) ? 'replacing' : id === self ? 'healthy' : liveness.state(id);
  // `suspect` and `down` take precedence over `draining`.
  const state = health === 'healthy' && map.draining.includes(id) ? 'draining' : health;
  const expiresMs = (id === self ? liveness : liveness.lastHeartbeat(id))?.certificateExpiresMs;
  return {
    id,
    http,
    peer,
    labels,
    state,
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
