/** Drafts the plan that restores the layout from before an earlier plan. See "Undo" in docs/design/controller.md. */

import type { GroupId, NodeId } from '../../raft/index.js';
import { MAX_SHARDS, WEIGHT_DEFAULT } from '../model/limits.js';
import { isFinished, type PlanId, type PlanState, type ShardResize, type SlotMove } from '../model/plan.js';
import { type ShardEntry, type ShardMap, type ShardWeight, shardName } from '../model/shard-map.js';
import { countSlots, includesSlots, NO_SLOTS } from '../model/slot-ranges.js';
import { SlotSizes, type SlotStatsSnapshot } from '../model/slot-stats.js';
import { balanceOf } from './plan-balance.js';
import { type DraftResult, placeNew, sharesAfter, unavailableNodes } from './plan-draft.js';
import type { LaterPlan } from './receipt-audit.js';
import { withSpecDefaults } from './reshard-spec.js';
import { quorumWarnings } from './reshard-warnings.js';
import { planResizes } from './resize-planner.js';
import { markSplits, relocationsOf, splitSourcesOf } from './split-planner.js';

export interface UndoSpec {
  readonly plan: PlanState;
  /** Nodes that the proposer sees as down. */
  readonly downNodes: readonly NodeId[];
  /** Shards from which a returning shard may be split. The slots of all others are copied. */
  readonly splitSources: readonly GroupId[];
  /** Only for the sizes that a dry run shows. */
  readonly figures?: SlotStatsSnapshot | null;
}

const CAUSE_PREFIX = 'undoes plan ';

export const undoCause = (plan: PlanId): string => CAUSE_PREFIX + plan;

/** The plan that `plan` undoes, or null if it is no undo. */
export const undoneBy = ({ kind, cause }: PlanState): PlanId | null =>
  kind === 'undo' ? cause!.slice(CAUSE_PREFIX.length) : null;

/** Returns why the plan cannot be undone, or null. `later` are the plans that were started after it. */
export function undoObstacle(plan: PlanState, later: readonly LaterPlan[]): string | null {
  if (plan.ending !== null) return `plan ${plan.id} is still stopping: wait for it to end`;
  if (!isFinished(plan)) return `plan ${plan.id} is not finished: cancel it first, or wait for it to end`;
  if (plan.pruned) return `the moves of plan ${plan.id} are no longer kept`;
  const last = later.findLast(({ moves }) => moves.some(({ moved }) => moved.length > 0));
  return last === undefined ? null : `plan ${plan.id} cannot be undone, because plan ${last.id} has moved slots since`;
}

/**
 * Returns every slot that the plan has moved, retires the shards that it has created, and restores the weights and the
 * numbers of replicas that it has changed. A shard that has retired since returns under a new id.
 * @param nextShard the lowest shard id never used
 */
export function draftUndo(map: ShardMap, nextShard: GroupId, undo: UndoSpec): DraftResult {
  const { plan, figures = null } = undo;
  const made = plan.moves.filter(({ moved }) => moved.length > 0);
  // Only a recovery from a lost majority changes owners without a plan.
  const lost = made.find(({ to, moved }) => !includesSlots(shardOf(map, to)?.slots ?? NO_SLOTS, moved));
  if (lost !== undefined)
    return { ok: false, missing: `${shardName(lost.to)} no longer owns the slots that plan ${plan.id} gave it` };

  const retired = [...new Set(made.map(({ from }) => from))].filter((id) => shardOf(map, id) === undefined);
  const returning = new Map(retired.sort((a, b) => a - b).map((id, i) => [id, nextShard + i]));
  const created = [...returning.values()];
  if (map.shards.length + created.length > MAX_SHARDS)
    return { ok: false, missing: `a cluster can have at most ${MAX_SHARDS} shards` };
  const retiring = plan.newShards.map(({ id }) => id).filter((id) => shardOf(map, id) !== undefined);

  const resized = restoreReplicas(map, undo, retiring);
  const replicas = created.length === 0 ? null : resized.replicas;
  const { downNodes, splitSources } = undo;
  const spec = withSpecDefaults({ shards: map.shards.length, replicas, downNodes, splitSources });
  const copies = made.map(
    ({ from, to, moved }): SlotMove => ({ from: to, to: returning.get(from) ?? from, slots: moved }),
  );
  const moves = markSplits(copies, { sources: splitSourcesOf(map, spec), created }, countSlots);
  const placed = placeNew(map, created, moves, spec);
  if (!placed.ok && created.length > 0) return placed;
  const newShards = placed.ok ? placed.shards : [];

  const weights = restoreWeights(map, plan, returning);
  const sizes = figures && new SlotSizes(figures);
  const changing = [...retiring, ...resized.resizes.map(({ shard }) => shard)];
  return {
    ok: true,
    draft: {
      newShards,
      retiring,
      resizes: [...resized.resizes, ...relocationsOf(map, newShards, unavailableNodes(map, spec))],
      moves,
      shares: sharesAfter(map, created, retiring, moves),
      warnings: [
        ...(placed.ok ? placed.warnings : []),
        ...resized.warnings,
        ...quorumWarnings(map, moves, changing, downNodes),
      ],
      by: plan.before?.by ?? 'slots',
      weights,
      excludedShards: [],
      excludedNodes: [],
      balance: balanceOf(map, created, moves, sizes, new Map(weights)),
    },
  };
}

const shardOf = (map: ShardMap, id: GroupId): ShardEntry | undefined => map.shards.find((shard) => shard.id === id);

/**
 * Plans the former number of replicas for each shard that still has the number that the plan gave it. Too few nodes for
 * that only cause a warning, so that the slots can still return. `replicas` is the largest former number, if any.
 */
function restoreReplicas(map: ShardMap, { plan, downNodes }: UndoSpec, retiring: readonly GroupId[]) {
  const shardsBySize = new Map<number, ShardEntry[]>();
  for (const { shard: id, before, after } of plan.resizes ?? []) {
    const shard = shardOf(map, id);
    if (shard?.replicas !== after.length || before.length === after.length || retiring.includes(id)) continue;
    shardsBySize.set(before.length, [...(shardsBySize.get(before.length) ?? []), shard]);
  }
  const [resizes, warnings, sizes]: [ShardResize[], string[], number[]] = [[], [], []];
  for (const [replicas, shards] of shardsBySize) {
    const planned = planResizes(map, shards, { replicas, isUp: (node) => !downNodes.includes(node), excluded: [] });
    if (planned.ok) {
      resizes.push(...planned.resizes);
      sizes.push(replicas);
    } else warnings.push(`the number of replicas is not restored: ${planned.missing}`);
  }
  return { resizes, warnings, replicas: sizes.length === 0 ? null : Math.max(...sizes) };
}

/** Returns the weights that must change. `returning` maps the id of each retired shard to its new id. */
function restoreWeights(map: ShardMap, plan: PlanState, returning: ReadonlyMap<GroupId, GroupId>): ShardWeight[] {
  const remaining = (plan.before?.weights ?? []).filter(([id]) => shardOf(map, id) !== undefined);
  const returned = plan.balance.flatMap(({ shard, weight }): ShardWeight[] =>
    returning.has(shard) && weight !== WEIGHT_DEFAULT ? [[returning.get(shard)!, weight]] : [],
  );
  return [...remaining, ...returned];
}
