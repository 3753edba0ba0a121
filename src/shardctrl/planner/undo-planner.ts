/** Drafts the plan that restores the layout from before an earlier plan. See "Undo" in docs/design/controller.md. */

import type { GroupId, NodeId } from '../../raft/index.ts';
import { isFinished, isNoop, type PlanId, type PlanState, type SlotMove } from '../model/plan.ts';
import { newShardEntry, type PlacedShard, type ShardMap } from '../model/shard-map.ts';
import { countSlots, NO_SLOTS } from '../model/slot-ranges.ts';
import { SlotSizes, type SlotStatsSnapshot } from '../model/slot-stats.ts';
import type { Placement } from './placement.ts';
import { balanceOf } from './plan-balance.ts';
import { type DraftResult, placeNew, sharesAfter, unavailableNodes } from './plan-draft.ts';
import type { LaterPlan } from './receipt-audit.ts';
import { type ReshardSpec, withSpecDefaults } from './reshard-spec.ts';
import { quorumWarnings } from './reshard-warnings.ts';
import { markSplits, relocationsOf, splitSourcesOf } from './split-planner.ts';
import { reversalObstacle, reverseMoves } from './undo/level-4-undo.ts';
import { restoreLayout, type UndoTarget } from './undo/restore-layout.ts';
import type { UndoSteps } from './undo/undo-steps.ts';

/** The controller state from which an undo is planned, besides the map. */
export interface UndoBasis {
  readonly plan: PlanState;
  readonly running: PlanId | null;
  readonly later: readonly LaterPlan[];
  /** Null if the layout from before the plan is not kept. Absent below feature level 5. */
  readonly target?: (UndoTarget & { readonly alsoUndone: readonly PlanId[] }) | null | undefined;
}

export interface UndoSpec extends Pick<UndoBasis, 'plan' | 'target'> {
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

/** Returns why the plan cannot be undone, or null. */
export function undoObstacle({ plan, running, later, target }: UndoBasis): string | null {
  if (plan.ending !== null) return `plan ${plan.id} is still stopping: wait for it to end`;
  const unfinished = isFinished(plan) ? running : plan.id;
  if (unfinished !== null) return `plan ${unfinished} is not finished: cancel it first, or wait for it to end`;
  if (target === undefined) return reversalObstacle(plan, later);
  return target === null ? `the layout from before plan ${plan.id} is no longer kept` : null;
}

/**
 * Drafts an undo for which `undoObstacle` has found no obstacle. A shard that has retired returns under another id.
 * @param nextShard the lowest shard id never used
 */
export function draftUndo(map: ShardMap, nextShard: GroupId, undo: UndoSpec): DraftResult {
  const { plan, target, downNodes, splitSources, figures = null } = undo;
  const steps = target
    ? restoreLayout(map, nextShard, target, downNodes)
    : reverseMoves(map, nextShard, plan, downNodes);
  if (typeof steps === 'string') return { ok: false, missing: steps };
  const { retiring, weights } = steps;
  const created = [...steps.created.values()].flat();
  const spec = withSpecDefaults({ shards: map.shards.length, replicas: null, downNodes, splitSources });
  const moves = markSplits(steps.moves, { sources: splitSourcesOf(map, spec), created }, countSlots);
  const placed = placeBySize(map, steps.created, moves, spec);
  if (!placed.ok) return placed;
  const newShards = placed.shards;
  const resizes = [...steps.resizes, ...relocationsOf(map, newShards, unavailableNodes(map, spec))];
  const changesShards = !isNoop({ moves, newShards, retiring, resizes }) || weights.length > 0;
  return {
    ok: true,
    draft: {
      newShards,
      retiring,
      resizes,
      moves,
      shares: sharesAfter(map, created, retiring, moves),
      warnings: [
        ...(target ? scopeWarnings(plan.id, target.alsoUndone, changesShards || steps.warnings.length > 0) : []),
        ...placed.warnings,
        ...steps.warnings,
        ...quorumWarnings(map, moves, [...retiring, ...steps.resizes.map(({ shard }) => shard)], downNodes),
      ],
      by: steps.by,
      weights,
      excludedShards: [],
      excludedNodes: [],
      balance: balanceOf(map, created, moves, figures && new SlotSizes(figures), new Map(weights)),
    },
  };
}

/** Places the new shards of each size with the load that the earlier ones leave. */
function placeBySize(
  map: ShardMap,
  created: UndoSteps['created'],
  moves: readonly SlotMove[],
  spec: Required<ReshardSpec>,
): Placement {
  const [shards, warnings]: [PlacedShard[], string[]] = [[], []];
  for (const [replicas, ids] of created) {
    const loaded = { ...map, shards: [...map.shards, ...shards.map((shard) => newShardEntry(shard, NO_SLOTS))] };
    const placed = placeNew(loaded, ids, moves, { ...spec, replicas });
    if (!placed.ok && ids.length > 0) return placed;
    if (!placed.ok) continue;
    shards.push(...placed.shards);
    warnings.push(...placed.warnings);
  }
  return { ok: true, shards: shards.sort((a, b) => a.id - b.id), warnings };
}

const MAX_PLANS_NAMED = 8;

/** Says so if the undo reverts more than the plan that it names, or nothing. The texts are stored in the plan. */
function scopeWarnings(plan: PlanId, later: readonly PlanId[], differs: boolean): string[] {
  if (!differs) return [`the shards already have the layout from before plan ${plan}`];
  if (later.length === 0) return [];
  if (later.length === 1) return [`this also undoes the later plan ${later[0]}`];
  const names = later.length > MAX_PLANS_NAMED ? `${later[0]} to ${later.at(-1)}` : later.join(', ');
  return [`this also undoes ${later.length} later plans: ${names}`];
}
