/** Commands that start, pause, cancel and finish plans. Only one plan runs at a time. */
import type { GroupId } from '../../raft/index.js';
import {
  isFinished,
  isMoved,
  isNoop,
  type PlanId,
  type PlanLimits,
  type PlanMove,
  type PlanState,
  ZERO_DIGEST,
} from '../model/plan.js';
import { type ShardMap, shardName } from '../model/shard-map.js';
import { equalSlots } from '../model/slot-ranges.js';
import type { SlotStatsSnapshot } from '../model/slot-stats.js';
import { type DraftResult, draftMove, draftReshard, type PlanDraft } from '../planner/plan-draft.js';
import type { CommandOf, ControllerResult } from './commands.js';
import type { ControllerState } from './controller-state.js';

/** The default pause limit. Proposers put it into the command explicitly. */
export const MAX_PAUSE_DEFAULT_MS = 50;

/** What a null `max_pause_ms` means in the log. Changing it would alter how old entries are applied. */
const LEGACY_MAX_PAUSE_MS = 5_000;

const NOT_RUNNING: ControllerResult = { kind: 'nothing', detail: 'the plan is not running' };

export function applyReshard(state: ControllerState, command: CommandOf<'reshard'>, stampMs: number): ControllerResult {
  const outdated = runningPlan(state) === null ? checkStatsCurrent(state, command.figures) : null;
  if (outdated !== null) return outdated;
  const draft = (map: ShardMap): DraftResult => draftReshard(map, state.nextShard, command);
  return startPlan(state, 'reshard', draft, command, stampMs, command.figures);
}

/** If ownership changed after the statistics were collected, slots may have been counted twice or missed. */
function checkStatsCurrent(state: ControllerState, stats: SlotStatsSnapshot | null): ControllerResult | null {
  if (stats === null || state.map === null) return null;
  const measuredMap = state.mapAt(stats.epoch);
  if (measuredMap !== null && sameOwners(measuredMap, state.map)) return null;
  const detail = 'slot ownership changed while statistics were being collected; retry';
  return { kind: 'conflict', plan: state.latestPlan()?.id ?? '', detail };
}

const sameOwners = (a: ShardMap, b: ShardMap): boolean =>
  a.shards.length === b.shards.length &&
  a.shards.every(({ id, slots }, i) => id === b.shards[i]!.id && equalSlots(slots, b.shards[i]!.slots));

export function applyMove(state: ControllerState, command: CommandOf<'move'>, stampMs: number): ControllerResult {
  const draft = (map: ShardMap): DraftResult => draftMove(map, command.slots, command.to, command.downNodes);
  return startPlan(state, 'move', draft, command, stampMs);
}

export function startPlan(
  state: ControllerState,
  kind: PlanState['kind'],
  draftFrom: (map: ShardMap) => DraftResult,
  limits: PlanLimits,
  stampMs: number,
  stats: SlotStatsSnapshot | null = null,
): ControllerResult {
  if (state.map === null) return { kind: 'not_initialised' };
  const running = runningPlan(state);
  if (running !== null) {
    return {
      kind: 'conflict',
      plan: running.id,
      detail: `plan ${running.id} is not finished; one plan runs at a time`,
    };
  }
  const drafted = draftFrom(state.map);
  if (!drafted.ok) return { kind: 'plan_impossible', missing: drafted.missing };
  const { draft } = drafted;
  const noop = isNoop(draft);
  if (draft.newShards.length > 0) state.changeMap({ kind: 'shards', shards: draft.newShards });
  if (draft.weights.length > 0) state.changeMap({ kind: 'weights', weights: draft.weights });
  // A script that repeats a no-op request must not push real plans out of the history.
  const last = state.latestPlan();
  const replaceLast = state.rules > 1 && noop && last !== null && last.kind === kind && isNoop(last);
  const plan = state.addPlan(newPlan(kind, draft, noop, limits, stampMs), stats, replaceLast);
  return { kind: 'plan_started', plan: plan.id, done: noop };
}

function newPlan(
  kind: PlanState['kind'],
  draft: PlanDraft,
  noop: boolean,
  { max_pause_ms: maxPauseMs, maxRate }: PlanLimits,
  stampMs: number,
): Omit<PlanState, 'id'> {
  return {
    kind,
    status: noop ? 'done' : 'running',
    ending: null,
    reason: null,
    created_ms: stampMs,
    ended_ms: noop ? stampMs : null,
    max_pause_ms: maxPauseMs ?? LEGACY_MAX_PAUSE_MS,
    ...(maxRate === null ? {} : { maxRate }),
    moves: draft.moves.map(({ from, to, slots }, i) => ({
      id: `m${i + 1}`,
      from,
      to,
      slots,
      moved: [],
      keys: 0,
      bytes: 0,
      digest: ZERO_DIGEST,
      pause_ms: null,
      failures: 0,
      lastFailure: null,
      started_ms: null,
      published_ms: null,
      forward: [],
      undone: [],
    })),
    newShards: draft.newShards,
    retiring: draft.retiring,
    shares: draft.shares,
    warnings: draft.warnings,
    receipts: 0,
    forgotten: false,
    by: draft.by,
    excludedShards: draft.excludedShards,
    excludedNodes: draft.excludedNodes,
    balance: draft.balance,
  };
}

export function runningPlan(state: ControllerState): PlanState | null {
  const latest = state.latestPlan();
  return latest === null || isFinished(latest) ? null : latest;
}

function planIfRunning(state: ControllerState, id: PlanId): PlanState | null {
  const plan = runningPlan(state);
  return plan?.id === id ? plan : null;
}

/** Cancelling rolls back the batches in flight where possible. Published slots stay moved. */
export function applyPlanControl(
  state: ControllerState,
  command: CommandOf<'plan_control'>,
  stampMs: number,
): ControllerResult {
  const known = state.plan(command.plan);
  if (known === null) return { kind: 'unknown_plan', plan: command.plan };
  const plan = planIfRunning(state, command.plan);
  if (plan === null) {
    return {
      kind: 'conflict',
      plan: command.plan,
      detail: `plan ${command.plan} has already finished: ${known.status}`,
    };
  }
  if (command.action === 'cancel') {
    if (plan.ending === null) markEnding(state, plan, 'cancelled', 'cancelled by request');
  } else if (plan.ending !== null) {
    return { kind: 'conflict', plan: plan.id, detail: `plan ${plan.id} is ending: ${plan.ending.reason}` };
  } else {
    state.putPlan({ ...plan, status: command.action === 'pause' ? 'paused' : 'running' });
    const resumed = command.action === 'resume' && plan.status === 'paused';
    if (resumed && state.rules > 3) for (const move of plan.moves) excludePause(state, plan.id, move, stampMs);
  }
  return { kind: 'ok' };
}

/** Shifts the move's timestamps past the pause, so that it does not distort the estimate of remaining time. */
function excludePause(state: ControllerState, plan: PlanId, move: PlanMove, stampMs: number): void {
  const { started_ms: startedMs, published_ms: publishedMs } = move;
  if (startedMs === null || isMoved(move)) return;
  const workedMs = (publishedMs ?? startedMs) - startedMs;
  state.putMove(plan, {
    ...move,
    started_ms: stampMs - workedMs,
    published_ms: publishedMs === null ? null : stampMs,
  });
}

function markEnding(state: ControllerState, plan: PlanState, outcome: 'failed' | 'cancelled', reason: string): void {
  state.putPlan({ ...plan, status: 'running', ending: { outcome, reason } });
}

export function applyPlanFailed(state: ControllerState, command: CommandOf<'plan_failed'>): ControllerResult {
  const plan = planIfRunning(state, command.plan);
  if (plan === null) return NOT_RUNNING;
  if (plan.ending === null) markEnding(state, plan, 'failed', command.reason);
  return { kind: 'ok' };
}

/** Removes a retiring shard from the map once it owns no slots and has no batches. */
export function applyShardRetired(
  state: ControllerState,
  command: CommandOf<'shard_retired'>,
  stampMs: number,
): ControllerResult {
  if (state.tombstones.has(command.shard)) return { kind: 'ok' };
  const plan = runningPlan(state);
  if (plan === null || !plan.retiring.includes(command.shard)) {
    return { kind: 'nothing', detail: `no running plan retires ${shardName(command.shard)}` };
  }
  const shard = state.map?.shards.find((entry) => entry.id === command.shard);
  if (shard === undefined) throw new Error(`invariant: retiring shard ${shardName(command.shard)} is not in the map`);
  if (shard.slots.length > 0) return { kind: 'nothing', detail: `${shardName(shard.id)} still owns slots` };
  if (inBatch(state, shard.id)) return { kind: 'nothing', detail: `${shardName(shard.id)} is not purged yet` };
  const epoch = state.changeMap({ kind: 'retired', shard: shard.id });
  state.dropChange(shard.id);
  const members = [...shard.members, ...shard.joining];
  state.putTombstone({ shard: shard.id, members, epoch, retired_ms: stampMs });
  return { kind: 'ok' };
}

function inBatch(state: ControllerState, shard: GroupId): boolean {
  for (const batch of state.batches.values()) if (batch.from === shard || batch.to === shard) return true;
  return false;
}

/** Finishes the plan: `done` if all of it was executed, even if it was ending; otherwise failed or cancelled. */
export function applyPlanFinished(
  state: ControllerState,
  command: CommandOf<'plan_finished'>,
  stampMs: number,
): ControllerResult {
  const plan = planIfRunning(state, command.plan);
  if (plan === null) return NOT_RUNNING;
  if (state.batches.size > 0) return { kind: 'nothing', detail: 'batches are in flight' };
  const complete = plan.moves.every(isMoved) && plan.retiring.every((shard) => state.tombstones.has(shard));
  if (!complete && plan.ending === null) return { kind: 'nothing', detail: 'the plan is not complete' };
  const endReason = plan.ending?.reason ?? null;
  state.putPlan({
    ...plan,
    status: complete ? 'done' : (plan.ending?.outcome ?? 'failed'),
    reason: complete && endReason !== null ? `${endReason}, when all of it had been installed` : endReason,
    ending: null,
    ended_ms: stampMs,
    warnings: [...plan.warnings, ...command.warnings],
  });
  return { kind: 'ok' };
}
