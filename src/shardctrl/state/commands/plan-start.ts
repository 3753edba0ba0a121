/** Commands that start a plan. Only one plan runs at a time. */

import * as z from 'zod';
import { FIRST_LEVEL, LEVEL_4, LEVEL_5, targetLevel } from '../../model/feature-level.ts';
import { layoutChange } from '../../model/layout-tag.ts';
import { MAX_WEIGHT, MIN_WEIGHT } from '../../model/limits.ts';
import { isNoop, MAX_PAUSE_DEFAULT_MS, type PlanLimits, type PlanState, ZERO_DIGEST } from '../../model/plan.ts';
import { isRestoring } from '../../model/restore.ts';
import { AUTO_BALANCE_COOLDOWN_MS } from '../../model/settings.ts';
import type { ShardMap, ShardWeight } from '../../model/shard-map.ts';
import { countSlots, equalSlots, SLOT_COUNT } from '../../model/slot-ranges.ts';
import { SHARE_BY, SlotSizes, type SlotStatsSnapshot } from '../../model/slot-stats.ts';
import { checkSize } from '../../planner/oversized.ts';
import { type DraftResult, draftBalance, draftMove, draftReshard, type PlanDraft } from '../../planner/plan-draft.ts';
import { initialShard } from '../../planner/split-planner.ts';
import { draftUndo, undoCause, undoObstacle } from '../../planner/undo-planner.ts';
import type { ControllerState } from '../controller-state.ts';
import { defineCommand, field } from './define.ts';
import type { ControllerResult } from './result.ts';

const nodeIds = z.array(field.name).max(1_024).readonly().default([]);

const shardIds = z.array(field.shard).max(1_024).readonly().default([]);

const planFields = {
  maxPauseMs: z.number().min(1).default(MAX_PAUSE_DEFAULT_MS),
  adaptivePause: z.literal(true).optional(),
  /** Bytes per second; null means unlimited. */
  maxRate: z.number().min(1).nullable().default(null),
  fast: z.boolean().optional(),
  maxLatencyMs: z.number().min(1).optional(),
  /** The `layoutTag` of a preview. No plan starts if the layout has changed since. */
  ifLayout: field.name.optional(),
  /** The proposer's view of liveness, which is not otherwise in the log. */
  downNodes: nodeIds,
};

type PlanFields = z.output<z.ZodObject<typeof planFields>>;

/** The feature level that the values of `planFields` need. */
const planLevel = ({ maxLatencyMs, ifLayout }: PlanFields): number =>
  (maxLatencyMs ?? ifLayout) === undefined ? FIRST_LEVEL : LEVEL_5;

/** Comes before all other checks of a command, because an outdated preview explains their failures too. */
function checkLayout(state: ControllerState, { ifLayout }: PlanFields): ControllerResult | null {
  if (ifLayout === undefined) return null;
  const layout = { map: state.requireMap(), shareBy: state.shareBy(), latestPlan: state.latestPlan() };
  const detail = layoutChange(layout, ifLayout);
  return detail === null ? null : { kind: 'layout_changed', detail };
}

const perSlot = z.array(field.count).max(SLOT_COUNT).readonly();
const statsSchema = z
  .object({ epoch: field.count, slots: field.slots, keys: perSlot, bytes: perSlot, unknown: field.slots })
  .refine(({ slots, keys, bytes }) => [keys, bytes].every(({ length }) => length === countSlots(slots)), {
    error: 'keys and bytes must have a number for each slot',
  });

/** Changes the number of shards and equalizes their shares. `ReshardSpec` describes the fields. */
export const reshard = defineCommand(
  'reshard',
  {
    shards: z.int(),
    replicas: z.int().nullable().default(null),
    ...planFields,
    keepSlots: z.boolean().optional(),
    by: z.enum(SHARE_BY).default('slots'),
    weights: z
      .array(z.tuple([field.shard, z.number().min(MIN_WEIGHT).max(MAX_WEIGHT)]).readonly())
      .max(1_024)
      .readonly()
      .default([]),
    excludeShards: shardIds,
    excludeNodes: nodeIds,
    splitSources: shardIds,
    figures: statsSchema.nullable().default(null),
    /** Marks a proposal from the balance driver rather than an operator. */
    autoSplit: z.object({ shard: field.shard, cause: field.text }).optional(),
  },
  (state, command, { timestampMs }) => {
    const outdated =
      checkLayout(state, command) ?? (state.runningPlan() === null ? checkStatsCurrent(state, command.figures) : null);
    if (outdated !== null) return outdated;
    const { autoSplit } = command;
    const blocked =
      autoSplit === undefined ? null : checkAutoSplit(state, autoSplit.shard, command.figures, timestampMs);
    if (blocked !== null) return { kind: 'nothing', detail: blocked };
    const draft = (map: ShardMap): DraftResult => draftReshard(map, state.nextShard, command);
    return startPlan(state, 'reshard', draft, { ...command, cause: autoSplit?.cause }, timestampMs, command.figures);
  },
  { level: (command) => Math.max(planLevel(command), command.keepSlots === undefined ? FIRST_LEVEL : LEVEL_4) },
);

/** Restores the layout from before a plan that has ended. */
export const undoPlan = defineCommand(
  'undo_plan',
  { plan: field.name, splitSources: shardIds, ...planFields },
  (state, command, { timestampMs }) => {
    const outdated = checkLayout(state, command);
    if (outdated !== null) return outdated;
    const basis = state.undoBasis(command.plan);
    if (basis === null) return { kind: 'unknown_plan', plan: command.plan };
    const obstacle = undoObstacle(basis);
    if (obstacle !== null) return { kind: 'conflict', plan: command.plan, detail: obstacle };
    const draft = (map: ShardMap): DraftResult => draftUndo(map, state.nextShard, { ...command, ...basis });
    const result = startPlan(state, 'undo', draft, { ...command, cause: undoCause(command.plan) }, timestampMs);
    if (result.kind === 'plan_started' && state.level >= LEVEL_5) state.keepUndone(command.plan);
    return result;
  },
  { level: (command) => Math.max(planLevel(command), LEVEL_4) },
);

/** If ownership changed after the statistics were collected, slots may have been counted twice or missed. */
function checkStatsCurrent(state: ControllerState, stats: SlotStatsSnapshot | null): ControllerResult | null {
  if (stats === null) return null;
  const measuredMap = state.mapAt(stats.epoch);
  if (measuredMap !== null && sameOwners(measuredMap, state.requireMap())) return null;
  const detail = 'slot ownership changed while statistics were being collected; retry';
  return { kind: 'conflict', plan: state.latestPlan()?.id ?? '', detail };
}

const sameOwners = (a: ShardMap, b: ShardMap): boolean =>
  a.shards.length === b.shards.length &&
  a.shards.every(({ id, slots }, i) => id === b.shards[i]!.id && equalSlots(slots, b.shards[i]!.slots));

/** Moves the given slots to one shard. */
export const moveSlots = defineCommand(
  'move',
  { slots: field.slots, to: field.shard, ...planFields },
  (state, command, { timestampMs }) => {
    const draft = (map: ShardMap): DraftResult => draftMove(map, command.slots, command.to, command.downNodes);
    return checkLayout(state, command) ?? startPlan(state, 'move', draft, command, timestampMs);
  },
  { level: planLevel },
);

/** Moves slots off overloaded shards. `auto` marks a proposal from the balance driver rather than an operator. */
export const balance = defineCommand(
  'balance',
  {
    moves: z
      .array(z.object({ from: field.shard, to: field.shard, slots: field.slots }))
      .min(1)
      .max(10_000)
      .readonly(),
    auto: z.boolean(),
    cause: field.text,
    ...planFields,
  },
  (state, command, { timestampMs }) => {
    const { moves, auto, downNodes } = command;
    const blocked = auto ? checkAutoBalance(state, timestampMs) : null;
    if (blocked !== null) return { kind: 'nothing', detail: blocked };
    return (
      checkLayout(state, command) ??
      startPlan(state, 'balance', (map) => draftBalance(map, moves, downNodes), command, timestampMs)
    );
  },
  { level: planLevel },
);

function checkAutoBalance(state: ControllerState, timestampMs: number): string | null {
  return state.settings.balance.auto ? checkQuiescent(state, timestampMs) : 'automatic balancing is disabled';
}

function checkAutoSplit(
  state: ControllerState,
  shard: number,
  stats: SlotStatsSnapshot | null,
  timestampMs: number,
): string | null {
  const { autoSplitBytes } = state.settings;
  if (autoSplitBytes === null) return 'automatic splitting is disabled';
  const slots = state.requireMap().shards.find(({ id }) => id === shard)?.slots ?? [];
  const size = stats && checkSize(slots, new SlotSizes(stats).by('bytes'), autoSplitBytes);
  return size?.isSplittable ? checkQuiescent(state, timestampMs) : 'the shard no longer needs a split';
}

/** Rechecks the conditions for an automatic plan, which may have changed since the proposal. */
function checkQuiescent(state: ControllerState, timestampMs: number): string | null {
  if (state.changes.size > 0) return 'a membership change is in progress';
  if (state.requireMap().draining.length > 0) return 'a node is being drained';
  const lastMs = state.lastPlanMs('balance');
  const tooSoon = lastMs !== null && timestampMs < lastMs + AUTO_BALANCE_COOLDOWN_MS;
  return tooSoon ? `the last balance plan started less than ${AUTO_BALANCE_COOLDOWN_MS / 60_000} minutes ago` : null;
}

function startPlan(
  state: ControllerState,
  kind: PlanState['kind'],
  draftFrom: (map: ShardMap) => DraftResult,
  { cause, ...limits }: PlanLimits & { readonly cause?: string | undefined },
  timestampMs: number,
  stats: SlotStatsSnapshot | null = null,
): ControllerResult {
  const running = state.runningPlan();
  if (running !== null) {
    return {
      kind: 'conflict',
      plan: running.id,
      detail: `plan ${running.id} is ${running.status === 'paused' ? 'paused' : 'not finished'}; one plan runs at a time`,
    };
  }
  if (isRestoring(state.map)) return { kind: 'nothing', detail: 'a restore is in progress' };
  // Slots must not move between shards of different levels.
  if (state.level < targetLevel(state.map)) return { kind: 'nothing', detail: 'an upgrade is being finalized' };
  const drafted = draftFrom(state.requireMap());
  if (!drafted.ok) return { kind: 'plan_impossible', missing: drafted.missing };
  const { draft } = drafted;
  const noop = isNoop(draft);
  const weights = state
    .requireMap()
    .shards.flatMap(({ id, weight }): ShardWeight[] =>
      draft.weights.some(([shard]) => shard === id) ? [[id, weight]] : [],
    );
  const before = state.level >= LEVEL_4 && { before: { by: state.shareBy(), weights } };
  const layout = state.level >= LEVEL_5 ? state.currentLayout() : null;
  const shards = draft.newShards.map((shard) => initialShard(state.requireMap(), shard));
  if (shards.length > 0) state.changeMap({ kind: 'shards', shards });
  if (draft.weights.length > 0) state.changeMap({ kind: 'weights', weights: draft.weights });
  // A script that repeats a no-op request must not push real plans out of the history. A plan without moves may
  // still have changed weights or the quantity, and must then stay so that it can be undone.
  const last = state.latestPlan();
  const changedNothing = ({ id }: PlanState): boolean =>
    layout === null || JSON.stringify(state.layoutBefore(id)) === JSON.stringify(layout);
  const replaceLast = noop && last !== null && last.kind === kind && isNoop(last) && changedNothing(last);
  const plan = state.addPlan({ ...newPlan(kind, draft, noop, limits, timestampMs), ...before }, stats, replaceLast);
  if (layout !== null) state.putLayoutBefore(plan.id, layout);
  if (cause !== undefined) state.putPlan({ ...plan, cause });
  return { kind: 'plan_started', plan: plan.id, done: noop };
}

function newPlan(
  kind: PlanState['kind'],
  draft: PlanDraft,
  noop: boolean,
  { maxPauseMs, adaptivePause, maxRate, fast, maxLatencyMs }: PlanLimits,
  timestampMs: number,
): Omit<PlanState, 'id'> {
  return {
    kind,
    status: noop ? 'done' : 'running',
    ending: null,
    reason: null,
    createdMs: timestampMs,
    endedMs: noop ? timestampMs : null,
    maxPauseMs,
    ...(adaptivePause && { adaptivePause }),
    ...(maxRate === null ? {} : { maxRate }),
    ...(fast && { fast }),
    ...(maxLatencyMs !== undefined && { maxLatencyMs }),
    moves: draft.moves.map(({ from, to, slots, split }, i) => ({
      id: `m${i + 1}`,
      from,
      to,
      slots,
      ...(split && { split }),
      moved: [],
      keys: 0,
      bytes: 0,
      digest: ZERO_DIGEST,
      pauseMs: null,
      failures: 0,
      lastFailure: null,
      startedMs: null,
      publishedMs: null,
      forward: [],
      undone: [],
    })),
    newShards: draft.newShards,
    retiring: draft.retiring,
    ...(draft.resizes.length === 0 ? {} : { resizes: draft.resizes }),
    shares: draft.shares,
    warnings: draft.warnings,
    receipts: 0,
    pruned: false,
    by: draft.by,
    excludedShards: draft.excludedShards,
    excludedNodes: draft.excludedNodes,
    balance: draft.balance,
  };
}
