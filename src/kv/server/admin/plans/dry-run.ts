/** Computes a plan without starting it, using the controller's planner on the latest map and slot statistics. */

import {
  atDistance,
  type DemandView,
  type DraftResult,
  draftBalance,
  draftMove,
  draftReshard,
  draftUndo,
  forecastDraft,
  intersectSlots,
  nextShardId,
  type PlanLimits,
  type ReshardSpec,
  type ShardMap,
  type ShareBy,
  type SlotMove,
  type SlotRanges,
  SlotSizes,
  type SlotStatsSnapshot,
  shardName,
  shortageOfPlan,
  THROUGHPUT_DEFAULT,
  toleranceWarnings,
  undoObstacle,
} from '../../../../shardctrl/index.ts';
import type { PlanView, UndoRequest } from '../../../api/index.ts';
import { type Failure, fail, ok, type Result } from '../../../api/result.ts';
import { noShard } from '../../../cluster/map/no-shard.ts';
import { Deadline } from '../../../cluster/rpc/deadline.ts';
import { type AdminContext, controllerTimeout, downNodes, latestMap, noPlan } from '../admin-context.ts';
import { draftView } from './plan-view.ts';
import { collectSlotStats } from './slot-stats-collector.ts';
import { findSplitSources, NO_SPLIT_SOURCES, type SplitSources } from './split-space.ts';

/** Timeout for data that only improves the estimates. */
const OPTIONAL_DATA_MS = 2_000;

/** A reshard request together with the inputs that the controller's log does not have. */
interface PreparedReshard extends DemandView {
  readonly nextShard: number;
  readonly spec: ReshardSpec;
  readonly unsplittable: SplitSources['unsplittable'];
}

/** A reshard without a number of shards keeps the current one. */
export type RequestedReshard = Omit<ReshardSpec, 'shards'> & { readonly shards: number | undefined };

type Approach = Pick<UndoRequest, 'method' | 'dry_run'>;

/** Adds node liveness, the shards that may be split and, for a dry run or a reshard by size, slot statistics. */
export async function prepareReshard(
  context: AdminContext,
  requested: RequestedReshard,
  { method, dry_run: dryRun }: Approach,
  deadline: Deadline,
): Promise<Result<PreparedReshard>> {
  const latest = await latestMap(context, Math.max(1, deadline.remainingMs), dryRun ? 'unavailable' : 'no_leader');
  if (!latest.ok) return latest;
  const { map, retired } = latest.value;
  const by = requested.keepSlots ? 'slots' : (requested.by ?? 'slots');
  const stats = dryRun || by !== 'slots' ? await requiredStats(context, map, { ...requested, by }, deadline) : ok(null);
  if (!stats.ok) return stats;
  const nextShard = nextShardId(map, retired);
  const spec = {
    ...requested,
    shards: requested.shards ?? map.shards.length,
    downNodes: downNodes(context),
    figures: stats.value,
  };
  const view = await context.diskUse.measure(map, halfOf(deadline));
  const { splitSources, unsplittable } =
    method === 'copy' || spec.shards <= map.shards.length
      ? NO_SPLIT_SOURCES
      : findSplitSources(view, (splitSources) => draftReshard(map, nextShard, { ...spec, splitSources }));
  return ok({ ...view, nextShard, spec: { ...spec, splitSources }, unsplittable });
}

interface PreparedUndo extends SplitSources {
  readonly downNodes: readonly string[];
  dryRun(limits: PlanLimits): Promise<Result<PlanView>>;
}

/** Checks that a plan can be undone, and finds the shards from which those that it has retired can be split. */
export async function prepareUndo(
  context: AdminContext,
  id: string,
  { method }: Approach,
  deadline: Deadline,
): Promise<Result<PreparedUndo>> {
  const [latest, audit] = await Promise.all([
    latestMap(context, halfOf(deadline)),
    context.controller.audit(id, halfOf(deadline)),
  ]);
  if (!latest.ok) return latest;
  if (audit === null) return controllerTimeout(context, 'unavailable');
  const { plan, target } = audit;
  if (plan === null) return isPastHistory(id, audit.latest) ? tooOld(id) : noPlan(id);
  const obstacle = undoObstacle({ ...audit, plan });
  if (obstacle !== null) return fail('conflict', obstacle);
  const { map, retired } = latest.value;
  const spec = { plan, target, downNodes: downNodes(context) };
  const draftWith = (splitSources: readonly number[], figures: SlotStatsSnapshot | null = null) =>
    draftUndo(map, nextShardId(map, retired), { ...spec, splitSources, figures });
  const view = await context.diskUse.measure(map, halfOf(deadline));
  const splits = method === 'copy' ? NO_SPLIT_SOURCES : findSplitSources(view, draftWith);
  return ok({
    ...splits,
    downNodes: spec.downNodes,
    async dryRun(limits) {
      const stats = await collectStats(context, map, 'slots', deadline);
      const draft = withinCapacity(view, draftWith(splits.splitSources, stats));
      return withForecast(context, draft, { map, stats, limits }, deadline);
    },
  });
}

/** True if a plan that the controller does not have once existed. Plans are numbered without gaps. */
const isPastHistory = (id: string, latest: string | null): boolean =>
  latest !== null && /^p[1-9]\d*$/.test(id) && Number(id.slice(1)) < Number(latest.slice(1));

const tooOld = (id: string): Failure =>
  fail('not_found', `plan ${id} is too old to be undone: it is no longer in the history of plans`);

/** Rejects a draft for which the nodes lack the resources. */
function withinCapacity(view: DemandView, result: DraftResult, spec?: ReshardSpec): DraftResult {
  const missing = result.ok ? shortageOfPlan(view, result.draft, spec) : null;
  return missing === null ? result : { ok: false, missing };
}

export const draftWithinCapacity = (prepared: PreparedReshard): DraftResult =>
  withinCapacity(prepared, draftReshard(prepared.map, prepared.nextShard, prepared.spec), prepared.spec);

export async function dryRunReshard(
  context: AdminContext,
  prepared: PreparedReshard,
  limits: PlanLimits,
  deadline: Deadline,
): Promise<Result<PlanView>> {
  const { map, spec } = prepared;
  const draft = draftWithinCapacity(prepared);
  return withForecast(context, draft, { map, stats: spec.figures!, limits }, deadline);
}

export async function dryRunMove(
  context: AdminContext,
  slots: SlotRanges,
  to: number,
  limits: PlanLimits,
  timeoutMs: number,
): Promise<Result<PlanView>> {
  const deadline = new Deadline(context.clock, timeoutMs);
  const latest = await latestMap(context, timeoutMs);
  if (!latest.ok) return latest;
  const { map } = latest.value;
  if (!map.shards.some((shard) => shard.id === to)) return noShard(shardName(to), map);
  const stats = await collectStats(context, map, 'slots', deadline);
  const view = await context.diskUse.measure(map, halfOf(deadline));
  const draft = withinCapacity(view, draftMove(map, slots, to, downNodes(context), stats));
  return withForecast(context, draft, { map, stats, limits }, deadline);
}

/** Previews the moves proposed by the balancer, except for slots that have changed owner since. */
export async function dryRunBalance(
  context: AdminContext,
  moves: readonly SlotMove[],
  limits: PlanLimits,
  timeoutMs: number,
): Promise<Result<PlanView>> {
  const deadline = new Deadline(context.clock, timeoutMs);
  const latest = await latestMap(context, timeoutMs);
  if (!latest.ok) return latest;
  const { map } = latest.value;
  const stats = await collectStats(context, map, 'slots', deadline);
  const owned = new Map(map.shards.map(({ id, slots }) => [id, slots]));
  const valid = moves
    .map((move) => ({ ...move, slots: intersectSlots(move.slots, owned.get(move.from) ?? []) }))
    .filter(({ to, slots }) => owned.has(to) && slots.length > 0);
  const view = await context.diskUse.measure(map, halfOf(deadline));
  const result = draftBalance(map, valid, downNodes(context), stats);
  // The preview is part of the balance report, which must not fail because a disk is full.
  const missing = result.ok ? shortageOfPlan(view, result.draft) : null;
  const plan = await withForecast(context, result, { map, stats, limits }, deadline);
  if (!plan.ok || missing === null) return plan;
  return ok({ ...plan.value, warnings: [...(plan.value.warnings ?? []), `this plan cannot start: ${missing}`] });
}

/** A step's timeout, which leaves time for the later steps. */
const halfOf = (deadline: Deadline): number => Math.max(1, deadline.remainingMs) / 2;

function collectStats(context: AdminContext, map: ShardMap, by: ShareBy, deadline: Deadline) {
  const halfMs = halfOf(deadline);
  return collectSlotStats(context, map, by === 'slots' ? Math.min(halfMs, OPTIONAL_DATA_MS) : halfMs);
}

/** Like `collectStats`, but fails if the reshard depends on a shard that did not report. */
async function requiredStats(
  context: AdminContext,
  map: ShardMap,
  { by = 'slots', excludeShards = [] }: RequestedReshard,
  deadline: Deadline,
): Promise<Result<SlotStatsSnapshot>> {
  const stats = await collectStats(context, map, by, deadline);
  const missing = map.shards
    .filter(({ id, slots }) => !excludeShards.includes(id) && intersectSlots(slots, stats.unknown).length > 0)
    .map(({ id }) => shardName(id));
  if (by === 'slots' || missing[0] === undefined) return ok(stats);
  const advice = `retry, exclude ${missing.length === 1 ? 'it' : 'them'}, or reshard by slots`;
  const detail = `${missing.join(', ')} did not report ${by} per slot in time: ${advice}`;
  return { ok: false, error: { code: 'unavailable', detail, shard: missing[0] } };
}

async function withForecast(
  { controller, clusterClock, liveness, throttle }: AdminContext,
  result: DraftResult,
  { map, stats, limits }: { map: ShardMap; stats: SlotStatsSnapshot; limits: PlanLimits },
  deadline: Deadline,
): Promise<Result<PlanView>> {
  if (!result.ok) return fail('plan_impossible', result.missing);
  const sizes = new SlotSizes(stats);
  const timeoutMs = Math.min(OPTIONAL_DATA_MS, Math.max(1, deadline.remainingMs));
  const roundTripsMs = liveness
    .roundTripsMs()
    .map(([, tookMs]) => tookMs)
    .sort((a, b) => a - b);
  // The lower median, because a commit does not wait for the slowest nodes.
  const roundTripMs = roundTripsMs[(roundTripsMs.length - 1) >> 1] ?? 0;
  const throughput = atDistance((await controller.pace(timeoutMs)) ?? THROUGHPUT_DEFAULT, roundTripMs);
  const forecast = forecastDraft(result.draft, { map, sizes, throughput, limits, throttle });
  const warnings = [
    ...result.draft.warnings,
    ...toleranceWarnings(map, result.draft),
    ...latencyWarnings(throttle, limits.maxLatencyMs),
  ];
  const draft = { ...result.draft, warnings };
  return ok(draftView(draft, { map, sizes, throughput, limits, forecast, nowMs: clusterClock.unixMs() }));
}

function latencyWarnings(throttle: AdminContext['throttle'], limitMs: number | undefined): string[] {
  const targetMs = limitMs !== undefined && throttle.isLimiting ? Math.round(throttle.targetFor(limitMs)!) : 0;
  if (targetMs <= (limitMs ?? 0)) return [];
  return [
    `the clients' p99 is near or above ${limitMs} ms even at rest, so the plan would aim at about ${targetMs} ms`,
  ];
}
