/** Chooses the next membership change of a plan that changes the number of replicas or relocates new shards. */

import type { NodeId } from '../../raft/index.js';
import type { MemberProposal } from '../model/member-change.js';
import { type PlanState, pendingResizes, shardsAwaitingSplit } from '../model/plan.js';
import { groupOf, hasMajority, isMember, nodesOf } from '../model/shard-map.js';
import { eligibleNodes } from '../planner/placement.js';
import { resizedMembers } from '../planner/resize-planner.js';
import { firstAllowed, type NextChange, type RepairView } from './member-repair.js';
import { canTake } from './spreading.js';

export const nextPlannedResize = (view: RepairView, plan: PlanState | null): NextChange =>
  plan?.status === 'running' && plan.ending === null ? firstAllowed(view, plannedResizes(view, plan)) : null;

/** Uses the planned members while all of them are available. Skips shards that cannot change at the moment. */
function* plannedResizes(view: RepairView, plan: PlanState): Generator<MemberProposal> {
  const { map, busy, healthy } = view;
  const waiting = shardsAwaitingSplit(plan);
  for (const { shard, after } of pendingResizes(plan)) {
    const group = groupOf(map, shard)!;
    if (busy.has(shard) || waiting.has(shard) || !hasMajority(nodesOf(group), healthy)) continue;
    const excluded = [...plan.excludedNodes, ...map.nodes.flatMap(({ id }) => (canTake(view, id, shard) ? [] : id))];
    const mayJoin = (node: NodeId) =>
      !excluded.includes(node) && eligibleNodes(map, group).some(({ id }) => id === node);
    const replicas = after.length;
    const target = after.every((node) => healthy(node) && (isMember(group, node) || mayJoin(node)))
      ? after
      : resizedMembers(map, group, { replicas, isUp: healthy, excluded });
    if (target === null) continue;
    const isNew = plan.newShards.some(({ id }) => id === shard);
    yield {
      group: shard,
      add: target.filter((node) => !isMember(group, node)),
      remove: nodesOf(group).filter((node) => !target.includes(node)),
      replicas,
      cause: `plan ${plan.id} ${isNew ? 'places the new shard' : `sets ${replicas} replicas`}`,
    };
  }
}
