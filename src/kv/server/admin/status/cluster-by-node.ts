/** Converts a cluster status that has an entry for each worker into the one that the API returns. */
import { inSameNode, isFirstWorker, nodeOfWorker, workerNumberOf } from '../../../../raft/transport/worker-id.ts';
import type { ClusterView } from '../../../api/index.ts';
import { upgradeByNode, withNodeIds } from '../by-node.ts';
import { nodeViews } from './node-view.ts';

type Shard = ClusterView['shards'][number];
type Member = Shard['members'][number];

export function clusterByNode(view: ClusterView): ClusterView {
  const { nodes, shards, controller, upgrade } = view;
  const withSeveral = new Set(nodes.flatMap(({ id }) => (isFirstWorker(id) ? [] : nodeOfWorker(id))));
  const numberOf = (id: string): number | undefined =>
    withSeveral.has(nodeOfWorker(id)) ? workerNumberOf(id) : undefined;
  return {
    ...withNodeIds({ ...view, nodes: [], shards: [] }),
    nodes: nodeViews(nodes),
    controller: { ...withNodeIds(controller), members: controller.members.map(nodeOfWorker) },
    shards: withSeveral.size === 0 ? shards : shards.map((shard) => shardByNode(shard, numberOf)),
    missing_replicas: view.missing_replicas.map((replica) => {
      const worker = numberOf(replica.node);
      return { ...replica, node: nodeOfWorker(replica.node), ...(worker && { worker }) };
    }),
    ...(upgrade && { upgrade: upgradeByNode(upgrade) }),
  };
}

function shardByNode(shard: Shard, numberOf: (id: string) => number | undefined): Shard {
  const leader = shard.leader === null ? undefined : numberOf(shard.leader);
  return {
    ...shard,
    leader: shard.leader && nodeOfWorker(shard.leader),
    ...(leader && { leader_worker: leader }),
    members: shard.members.map((member) => {
      const worker = numberOf(member.node);
      return { ...member, node: nodeOfWorker(member.node), ...(worker && { worker }) };
    }),
  };
}

/**
 * Shows a replica that moves between two workers of a node as one member. Only one of the two votes in any majority.
 * @param joining the learners according to the map, which may have been promoted since
 */
export function mergeMovesWithinNodes(members: readonly Member[], joining: readonly Member[]): Member[] {
  const shown = members.map((member) => {
    const next = joining.find(({ node }) => inSameNode(node, member.node));
    if (next === undefined) return member;
    return ['leader', 'follower'].includes(next.role) ? next : { ...member, next_worker: workerNumberOf(next.node) };
  });
  return [...shown, ...joining.filter(({ node }) => !members.some((member) => inSameNode(member.node, node)))];
}
