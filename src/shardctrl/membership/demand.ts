/** Predicts how many replicas each node must host after a command, including those that repairs will then add. */
import type { NodeId } from '../../raft/index.js';
import { activeNodes, groupsOf, hasReplicaOn, newShardEntry, type ShardMap } from '../model/shard-map.js';
import { NO_SLOTS } from '../model/slot-ranges.js';
import { eligibleNodes } from '../planner/placement.js';
import type { PlanDraft } from '../planner/plan-draft.js';
import { desiredSize } from './member-repair.js';

/** Counts the replicas on each node, including the controller's and those that are joining. */
export function hostedReplicas(map: ShardMap): Map<NodeId, number> {
  const counts = new Map(map.nodes.map(({ id }) => [id, 0]));
  for (const [, { members, joining }] of groupsOf(map)) {
    for (const { node } of [...members, ...joining]) counts.set(node, (counts.get(node) ?? 0) + 1);
  }
  return counts;
}

/**
 * Like `hostedReplicas`, once every group has its desired size on nodes that are not draining. Each missing replica
 * goes to the node with the most capacity left, even if that is none.
 */
export function demandedReplicas(map: ShardMap, capacityOf: (node: NodeId) => number): Map<NodeId, number> {
  const counts = hostedReplicas(map);
  const active = activeNodes(map);
  const left = (node: NodeId): number => capacityOf(node) - counts.get(node)!;
  for (const [group, members] of groupsOf(map)) {
    const staying = active.filter(({ id }) => hasReplicaOn(members, id)).length;
    const missing = desiredSize(group, members, active.length) - staying;
    if (missing <= 0) continue;
    const preferred = eligibleNodes(map, members);
    // As in `drainSteps`, a drain falls back to excluded nodes.
    const relaxed = preferred.length === 0 && staying < members.members.length;
    const candidates = relaxed ? eligibleNodes(map, { ...members, avoids: [] }) : preferred;
    for (const { id } of candidates.toSorted((a, b) => left(b.id) - left(a.id)).slice(0, missing)) {
      counts.set(id, counts.get(id)! + 1);
    }
  }
  return counts;
}

/** The map while a reshard runs: new shards exist, and retiring ones still do. `replicas` is null if unchanged. */
export function mapDuringReshard(map: ShardMap, draft: PlanDraft, replicas: number | null): ShardMap {
  const unchanged = [...draft.retiring, ...draft.excludedShards];
  const resized = map.shards.map((shard) =>
    replicas === null || unchanged.includes(shard.id)
      ? shard
      : { ...shard, replicas, avoids: [...shard.avoids, ...draft.excludedNodes] },
  );
  return { ...map, shards: [...resized, ...draft.newShards.map((shard) => newShardEntry(shard, NO_SLOTS))] };
}
