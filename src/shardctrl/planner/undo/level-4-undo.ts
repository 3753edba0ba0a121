/**
 * The undo of feature level 4, which has no saved layouts and reverses the moves of one plan. Log entries of that level
 * must keep their effect, so this must not change.
 */

import type { GroupId, NodeId } from '../../../raft/index.ts';
import { MAX_SHARDS, WEIGHT_DEFAULT } from '../../model/limits.ts';
import type { PlanState } from '../../model/plan.ts';
import { type ShardMap, type ShardWeight, shardName } from '../../model/shard-map.ts';
import { includesSlots, NO_SLOTS } from '../../model/slot-ranges.ts';
import type { LaterPlan } from '../receipt-audit.ts';
import { restoreReplicas, shardOf, type UndoSteps } from './undo-steps.ts';

/** Returns why the moves of the plan cannot be reversed, or null. */
export function reversalObstacle(plan: PlanState, later: readonly LaterPlan[]): string | null {
  if (plan.pruned) return `the moves of plan ${plan.id} are no longer kept`;
  const last = later.findLast(({ moves }) => moves.some(({ moved }) => moved.length > 0));
  if (last === undefined) return null;
  return `plan ${plan.id} cannot be undone before the upgrade is finalized, because plan ${last.id} has moved slots since`;
}

/** Returns the steps, or why the undo is impossible. */
export function reverseMoves(
  map: ShardMap,
  nextShard: GroupId,
  plan: PlanState,
  downNodes: readonly NodeId[],
): UndoSteps | string {
  const exists = (id: GroupId): boolean => shardOf(map, id) !== undefined;
  const made = plan.moves.filter(({ moved }) => moved.length > 0);
  // Only a recovery from a lost majority changes owners without a plan.
  const lost = made.find(({ to, moved }) => !includesSlots(shardOf(map, to)?.slots ?? NO_SLOTS, moved));
  if (lost !== undefined) return `${shardName(lost.to)} no longer owns the slots that plan ${plan.id} gave it`;
  const retired = [...new Set(made.map(({ from }) => from))].filter((id) => !exists(id));
  const returning = new Map(retired.sort((a, b) => a - b).map((id, i) => [id, nextShard + i]));
  if (map.shards.length + returning.size > MAX_SHARDS) return `a cluster can have at most ${MAX_SHARDS} shards`;
  const retiring = plan.newShards.map(({ id }) => id).filter(exists);
  const wanted = (plan.resizes ?? []).flatMap(({ shard: id, before, after }) => {
    const shard = shardOf(map, id);
    const isResized = shard?.replicas === after.length && before.length !== after.length && !retiring.includes(id);
    return isResized ? [[shard, before.length] as const] : [];
  });
  const resized = restoreReplicas(map, wanted, downNodes);
  const sizes = returning.size === 0 ? [] : resized.resizes.map(({ after }) => after.length);
  const returnedWeights = plan.balance.flatMap(({ shard, weight }): ShardWeight[] =>
    returning.has(shard) && weight !== WEIGHT_DEFAULT ? [[returning.get(shard)!, weight]] : [],
  );
  return {
    moves: made.map(({ from, to, moved }) => ({ from: to, to: returning.get(from) ?? from, slots: moved })),
    created: new Map([[sizes.length === 0 ? null : Math.max(...sizes), [...returning.values()]]]),
    retiring,
    ...resized,
    weights: [...(plan.before?.weights ?? []).filter(([id]) => exists(id)), ...returnedWeights],
    by: plan.before?.by ?? 'slots',
  };
}
