/** Chooses the next membership change of a plan that changes the number of replicas or relocates new shards. */

import type { NodeId } from '../../raft/index.ts';
import type { MemberProposal } from '../model/member-change.ts';
import { type PlanState, pendingResizes, type ShardResize, shardsAwaitingSplit } from '../model/plan.ts';
import { groupOf, hasMajority, isMember, nodesOf, workersOf } from '../model/shard-map.ts';
import { entriesOf, lowestOf, toleranceOn, tolerates } from '../planner/failure-domains.ts';
import { eligibleNodes } from '../planner/placement.ts';
import { resizedMembers } from '../planner/resize-planner.ts';
import { toleranceToKeep } from './growth.ts';
import { firstAllowed, type NextChange, type RepairView } from './member-repair.ts';
import { canTake } from './spreading.ts';

export const nextPlannedResize = (view: RepairView, plan: PlanState | null): NextChange =>
  plan?.status === 'running' && plan.ending === null ? firstAllowed(view, plannedResizes(view, plan)) : null;

/**
 * The planned members while all of them are available, and otherwise the best substitutes. Returns 'unsafe' if those would
 * tolerate fewer failures than both the present members and the planned ones, and null if there are too few nodes.
 */
export function resizeTarget(
  view: RepairView,
  plan: PlanState,
  { shard, after }: ShardResize,
): readonly NodeId[] | 'unsafe' | null {
  const { map, healthy } = view;
  const group = groupOf(map, shard)!;
  const barred = plan.excludedNodes.flatMap((node) => workersOf(map, node).map(({ id }) => id));
  const excluded = [...barred, ...map.nodes.flatMap(({ id }) => (canTake(view, id, shard) ? [] : id))];
  const eligible = eligibleNodes(
    map,
    group,
    nodesOf(group).filter((node) => !after.includes(node)),
  );
  const mayJoin = (node: NodeId) => !excluded.includes(node) && eligible.some(({ id }) => id === node);
  if (after.every((node) => healthy(node) && (isMember(group, node) || mayJoin(node)))) return after;
  const replicas = after.length;
  const target = resizedMembers(map, group, { replicas, isUp: healthy, excluded });
  if (target === null || replicas <= group.members.length) return target;
  const planned = toleranceOn(entriesOf(map, after), replicas);
  const keep = lowestOf([planned, toleranceToKeep(map, group, replicas, barred)]);
  return tolerates(entriesOf(map, target), keep) ? target : 'unsafe';
}

/** Skips shards that cannot change at the moment. */
function* plannedResizes(view: RepairView, plan: PlanState): Generator<MemberProposal> {
  const { map, busy, healthy } = view;
  const waiting = shardsAwaitingSplit(plan);
  for (const resize of pendingResizes(plan)) {
    const { shard } = resize;
    const group = groupOf(map, shard)!;
    if (busy.has(shard) || waiting.has(shard) || !hasMajority(nodesOf(group), healthy)) continue;
    const target = resizeTarget(view, plan, resize);
    if (target === null || target === 'unsafe') continue;
    const replicas = target.length;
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
