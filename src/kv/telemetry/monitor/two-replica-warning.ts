/** Warns about local shards with exactly two replicas, which lose their quorum when either node is down. */
import type { EventSink, GroupId, NodeId } from '../../../raft/index.ts';
import { shardName } from '../../../shardctrl/index.ts';
import type { ShardMapCache } from '../../cluster/map/shard-map-cache.ts';

/** Logs once per shard, and again after its members change. */
export function warnOnTwoReplicas(self: NodeId, maps: ShardMapCache, event: EventSink): void {
  let warned = new Map<GroupId, string>();
  maps.onChange(() => {
    const previous = warned;
    warned = new Map();
    for (const { id, members } of maps.map?.shards ?? []) {
      if (members.length !== 2 || !members.some(({ node }) => node === self)) continue;
      const nodes = members.map(({ node }) => node);
      const pair = nodes.sort().join(' and ');
      warned.set(id, pair);
      if (previous.get(id) === pair) continue;
      const shard = shardName(id);
      event('warn', `${shard} has two replicas, on ${pair}: it cannot accept writes if either is down`, { shard });
    }
  });
}
