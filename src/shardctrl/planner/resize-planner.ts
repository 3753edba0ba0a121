/** Chooses the members of existing shards whose number of replicas changes. */

import type { NodeId } from '../../raft/index.ts';
import type { ShardResize } from '../model/plan.ts';
import { type GroupMembers, isMember, nodesOf, type ShardEntry, type ShardMap, shardName } from '../model/shard-map.ts';
import { chooseMembers, toleranceOn } from './failure-domains.ts';
import { eligibleNodes, nodeChoiceAt, replicaCounts } from './placement.ts';

interface ResizeRequest {
  readonly replicas: number;
  readonly isUp: (node: NodeId) => boolean;
  /** Nodes that get no new replica. */
  readonly excluded: readonly NodeId[];
}

export const hasSize = (group: GroupMembers, replicas: number): boolean =>
  group.members.length === replicas && group.replicas === replicas;

/**
 * Returns the group's members at the new size, or null if too few nodes are available. It only adds or only removes,
 * and removes members that are down or draining first and the preferred leader last.
 */
export function resizedMembers(
  map: ShardMap,
  group: GroupMembers,
  { replicas, isUp, excluded }: ResizeRequest,
  load = replicaCounts(map),
): NodeId[] | null {
  const members = map.nodes.filter(({ id }) => isMember(group, id));
  const healthy = members.filter(({ id }) => isUp(id) && !map.draining.includes(id));
  const leader = healthy.filter(({ id }) => id === group.members[0]?.node);
  const others = eligibleNodes(map, group).filter(({ id }) => isUp(id) && !excluded.includes(id));
  const candidates = [leader, healthy, members.filter(({ id }) => isUp(id)), members, others];
  const goal = { size: replicas, keep: toleranceOn(members) };
  return chooseMembers(candidates, load, goal, nodeChoiceAt(map.level))?.map(({ id }) => id) ?? null;
}

/** Plans each shard with the load that the earlier ones leave. `missing` says why it is impossible. */
export function planResizes(
  map: ShardMap,
  shards: readonly ShardEntry[],
  request: ResizeRequest,
): { readonly ok: true; readonly resizes: ShardResize[] } | { readonly ok: false; readonly missing: string } {
  const load = new Map(replicaCounts(map));
  const resizes: ShardResize[] = [];
  for (const shard of shards) {
    if (hasSize(shard, request.replicas)) continue;
    const before = nodesOf(shard);
    const after = resizedMembers(map, { ...shard, joining: [] }, request, load);
    if (after === null) {
      const goal = `${shardName(shard.id)} cannot grow to ${request.replicas} replicas`;
      return { ok: false, missing: `${goal}: too few other nodes are up and not excluded` };
    }
    for (const node of before) load.set(node, load.get(node)! - 1);
    for (const node of after) load.set(node, load.get(node)! + 1);
    resizes.push({ shard: shard.id, before, after, phase: 'waiting' });
  }
  return { ok: true, resizes };
}
