/** Commands that pause, resume, speed up, cancel, fail and finish the running plan. */

import * as z from 'zod';
import type { GroupId } from '../../../raft/index.ts';
import { FIRST_LEVEL, LEVEL_4, LEVEL_5, LEVEL_6 } from '../../model/feature-level.ts';
import {
  isMoved,
  MAX_WARNINGS,
  type PlanId,
  type PlanMove,
  type PlanState,
  pendingResizes,
  type ShardResize,
} from '../../model/plan.ts';
import { isFormed, shardName } from '../../model/shard-map.ts';
import type { ControllerState } from '../controller-state.ts';
import { defineCommand, field } from './define.ts';
import type { ControllerResult } from './result.ts';

const NOT_RUNNING: ControllerResult = { kind: 'nothing', detail: 'the plan is not running' };

function planIfRunning(state: ControllerState, id: PlanId): PlanState | null {
  const plan = state.runningPlan();
  return plan?.id === id ? plan : null;
}

/** Cancelling rolls back the batches in flight where possible. Published slots stay moved. */
export const planControl = defineCommand(
  'plan_control',
  { plan: field.name, action: z.enum(['pause', 'resume', 'cancel']) },
  (state, command, { timestampMs }) => {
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
      if (resumed) for (const move of plan.moves) excludePause(state, plan.id, move, timestampMs);
    }
    return { kind: 'ok' };
  },
);

/**
 * Changes a plan's latency target, its copy rate limit, or both. Also accepted once the latest plan has ended, because
 * its cleanup may take far longer than the plan.
 */
export const planSpeed = defineCommand(
  'plan_speed',
  {
    plan: field.name,
    /** Without `maxLatencyMs`, either value removes the plan's own latency limit. */
    fast: z.boolean().optional(),
    maxLatencyMs: z.number().min(1).optional(),
    /** Bytes per second; null lifts the limit. */
    maxRate: z.number().min(1).nullable().optional(),
  },
  (state, { plan: id, fast, maxLatencyMs, maxRate }) => {
    let plan = state.plan(id);
    if (plan === null) return { kind: 'unknown_plan', plan: id };
    if (id !== state.latestPlan()?.id)
      return { kind: 'conflict', plan: id, detail: `plan ${id} has ended and is no longer the latest` };
    if (maxLatencyMs !== undefined) plan = { ...plan, fast: false, maxLatencyMs };
    else if (fast !== undefined) plan = withoutLatencyLimit({ ...plan, fast });
    if (maxRate !== undefined) plan = maxRate === null ? withoutRateLimit(plan) : { ...plan, maxRate };
    state.putPlan(plan);
    return { kind: 'ok' };
  },
  {
    level: ({ fast, maxLatencyMs, maxRate }) =>
      fast !== undefined && maxLatencyMs === undefined && maxRate === undefined ? FIRST_LEVEL : LEVEL_5,
  },
);

const withoutLatencyLimit = ({ maxLatencyMs: _, ...plan }: PlanState): PlanState => plan;

const withoutRateLimit = ({ maxRate, ...plan }: PlanState): PlanState =>
  maxRate === undefined ? plan : { ...plan, hadMaxRate: true };

/** Shifts the move's timestamps past the pause, so that it does not distort the estimate of remaining time. */
function excludePause(state: ControllerState, plan: PlanId, move: PlanMove, timestampMs: number): void {
  const { startedMs, publishedMs } = move;
  if (startedMs === null || isMoved(move)) return;
  const workedMs = (publishedMs ?? startedMs) - startedMs;
  state.putMove(plan, {
    ...move,
    startedMs: timestampMs - workedMs,
    publishedMs: publishedMs === null ? null : timestampMs,
  });
}

function markEnding(state: ControllerState, plan: PlanState, outcome: 'failed' | 'cancelled', reason: string): void {
  state.putPlan({ ...plan, status: 'running', ending: { outcome, reason } });
}

export const planFailed = defineCommand('plan_failed', { plan: field.name, reason: field.text }, (state, command) => {
  const plan = planIfRunning(state, command.plan);
  if (plan === null) return NOT_RUNNING;
  if (plan.ending === null) markEnding(state, plan, 'failed', command.reason);
  return { kind: 'ok' };
});

/** Removes a retiring shard from the map once it owns no slots and has no batches. */
export const shardRetired = defineCommand(
  'shard_retired',
  { shard: field.shard },
  (state, command, { timestampMs }) => {
    if (state.tombstones.has(command.shard)) return { kind: 'ok' };
    const plan = state.runningPlan();
    if (plan === null || !plan.retiring.includes(command.shard)) {
      return { kind: 'nothing', detail: `no running plan retires ${shardName(command.shard)}` };
    }
    const shard = state.requireMap().shards.find((entry) => entry.id === command.shard);
    if (shard === undefined) throw new Error(`invariant: retiring shard ${shardName(command.shard)} is not in the map`);
    if (shard.slots.length > 0) return { kind: 'nothing', detail: `${shardName(shard.id)} still owns slots` };
    if (inBatch(state, shard.id)) return { kind: 'nothing', detail: `${shardName(shard.id)} is not purged yet` };
    state.retire(shard, timestampMs);
    return { kind: 'ok' };
  },
);

function inBatch(state: ControllerState, shard: GroupId): boolean {
  for (const batch of state.batches.values()) if (batch.from === shard || batch.to === shard) return true;
  return false;
}

/** Finishes the plan: `done` if all of it was executed, even if it was ending; otherwise failed or cancelled. */
export const planFinished = defineCommand(
  'plan_finished',
  { plan: field.name, warnings: z.array(field.text).max(MAX_WARNINGS).readonly() },
  (state, command, { timestampMs }) => {
    const plan = planIfRunning(state, command.plan);
    if (plan === null) return NOT_RUNNING;
    if (state.batches.size > 0) return { kind: 'nothing', detail: 'batches are in flight' };
    if (plan.ending !== null && state.level >= LEVEL_4) retireEmptyShards(state, plan, timestampMs);
    const complete =
      plan.moves.every(isMoved) &&
      pendingResizes(plan).length === 0 &&
      plan.retiring.every((shard) => state.tombstones.has(shard));
    if (!complete && plan.ending === null) return { kind: 'nothing', detail: 'the plan is not complete' };
    // With no batch in flight, every attempt to split these shards off has been aborted.
    for (const shard of state.requireMap().shards) if (!isFormed(shard)) state.retire(shard, timestampMs);
    const endReason = plan.ending?.reason ?? null;
    state.putPlan({
      ...plan,
      status: complete ? 'done' : (plan.ending?.outcome ?? 'failed'),
      reason: complete && endReason !== null ? `${endReason}, when all of it had been installed` : endReason,
      ending: null,
      endedMs: timestampMs,
      warnings: [...plan.warnings, ...command.warnings],
      ...(plan.resizes && state.level >= LEVEL_6 && { resizes: plan.resizes.map((each) => afterPlan(state, each)) }),
    });
    return { kind: 'ok' };
  },
);

/** A plan that stops early does not wait for its membership changes, because one may be stuck without a majority. */
function afterPlan(state: ControllerState, resize: ShardResize): ShardResize {
  if (resize.phase !== 'changing') return resize;
  return { ...resize, phase: state.changes.has(resize.shard) ? 'outlasting' : 'waiting' };
}

/** A plan that stops early leaves behind no shard without slots: neither a new one, nor one that it has already emptied. */
function retireEmptyShards(state: ControllerState, { newShards, retiring }: PlanState, timestampMs: number): void {
  const affected = new Set([...newShards.map(({ id }) => id), ...retiring]);
  for (const shard of state.requireMap().shards) {
    if (affected.has(shard.id) && shard.slots.length === 0) state.retire(shard, timestampMs);
  }
}
