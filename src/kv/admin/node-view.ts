/** Converts a node of the shard map to its API form, with its health as seen from this node. */
import type { NodeId } from '../../raft/index.js';
import { isReplacing, type NodeEntry, type ShardMap } from '../../shardctrl/index.js';
import type { NodeView } from '../api/index.js';
import type { NodeLiveness } from '../peers/node-liveness.js';

export function nodeView(node: NodeEntry, map: ShardMap, liveness: NodeLiveness, self: NodeId): NodeView {
  const { id, http, peer, labels } = node;
  const health = isReplacing(map, id) ? 'replacing' : id === self ? 'healthy' : liveness.state(id);
  // `suspect` and `down` take precedence over `draining`.
  const state = health === 'healthy' && map.draining.includes(id) ? 'draining' : health;
  return { id, http, peer, labels, state, since: new Date(liveness.stateSinceMs(id)).toISOString() };
}
