/**
 * Commands that record the progress of a batch. They identify it by move id, so a late command from a deposed driver
 * cannot affect a later attempt.
 */

import * as z from 'zod';
import type { GroupId } from '../../../raft/index.ts';
import { LEVEL_6 } from '../../model/feature-level.ts';
import { WEIGHT_DEFAULT } from '../../model/limits.ts';
import {
  addDigests,
  DRIVER_ENDED,
  type PlanMove,
  type PlanState,
  type SlotBatch,
  slotsToStart,
} from '../../model/plan.ts';
import { groupOf, isFormed, shardName } from '../../model/shard-map.ts';
import { countSlots, equalSlots, includesSlots, type SlotRanges, unionSlots } from '../../model/slot-ranges.ts';
import { initialShard } from '../../planner/split-planner.ts';
import type { ControllerState } from '../controller-state.ts';
import { defineCommand, field } from './define.ts';
import type { ControllerResult } from './result.ts';

const ENDED: ControllerResult = { kind: 'nothing', detail: 'that batch has ended' };

const digest = z.string().regex(/^[0-9a-f]{32}$/);
/** Null if unknown or if nothing was frozen. */
const pause = z.number().min(0).nullable();

const receiptSchema = z.object({
  keys: field.count,
  bytes: field.count,
  idempotencyRecords: field.count,
  sourceDigest: digest,
  destinationDigest: digest,
  freezeIndex: field.count,
  installIndex: field.count,
  revision: field.count,
  freezeClockMs: z.number(),
  pauseMs: pause,
});

/** The entry's index becomes the batch's move id. */
export const startBatch = defineCommand(
  'start_batch',
  { plan: field.name, planMove: field.name, slots: field.slots },
  (state, command, { index, timestampMs }) => {
    const plan = state.runningPlan();
    if (plan === null || plan.id !== command.plan) return { kind: 'nothing', detail: 'the plan is not running' };
    if (plan.status === 'paused' || plan.ending !== null)
      return { kind: 'nothing', detail: 'the plan is paused or ending' };
    const move = plan.moves.find((other) => other.id === command.planMove);
    if (move === undefined) return { kind: 'nothing', detail: `plan ${plan.id} has no move ${command.planMove}` };
    if (
      countSlots(command.slots) === 0 ||
      !includesSlots(slotsToStart(move, plan.id, state.batches.values()), command.slots)
    ) {
      return { kind: 'nothing', detail: 'these slots are not waiting to be moved' };
    }
    const blocked = checkSplitOrder(state, move, command.slots);
    if (blocked !== null) return { kind: 'nothing', detail: blocked };
    const owner = state.requireMap().shards.find((shard) => shard.id === move.from);
    if (owner === undefined || !includesSlots(owner.slots, command.slots)) {
      throw new Error(`invariant: move ${move.id} of ${plan.id} takes slots that ${shardName(move.from)} does not own`);
    }
    state.putMove(plan.id, { ...move, startedMs: move.startedMs ?? timestampMs });
    state.putBatch({
      move: index,
      plan: plan.id,
      planMove: move.id,
      from: move.from,
      to: move.to,
      slots: command.slots,
      ...(move.split && { split: move.split }),
      phase: 'running',
      reason: null,
      startedMs: timestampMs,
      receipt: 0,
      epoch: 0,
    });
    return { kind: 'batch_started', move: index };
  },
);

/** Returns why a batch with these slots cannot start because of a split, or null. */
function checkSplitOrder(state: ControllerState, move: PlanMove, slots: SlotRanges): string | null {
  if (!move.split) return isFormed(groupOf(state.requireMap(), move.to)) ? null : 'the destination awaits its split';
  if (!equalSlots(slots, move.slots)) return 'a split takes all of its slots at once';
  return state.changes.has(move.from) ? 'the members of the source are changing' : null;
}

/** Records the progress of a copy. A null cursor is final, so a late command cannot make the batch resumable. */
export const batchProgress = defineCommand(
  'batch_progress',
  {
    move: field.count,
    progress: z.object({
      cursor: z.base64().nullable(),
      keys: field.count,
      bytes: field.count,
      moveBytes: field.count.nullable(),
      outlook: z.object({ backlogBytes: field.count, bytesPerS: field.count }).optional(),
    }),
  },
  (state, { move, progress }) => {
    const batch = state.batches.get(move);
    if (batch === undefined) return ENDED;
    if (batch.progress?.cursor !== null) state.putBatch({ ...batch, progress });
    return { kind: 'ok' };
  },
);

/**
 * Transfers the slots to the destination in a new epoch. Also accepted for a batch being cancelled, because the driver
 * publishes only installed batches and Install is final.
 */
export const publish = defineCommand(
  'publish',
  { move: field.count, receipt: receiptSchema },
  (state, command, { timestampMs }) => {
    const batch = state.batches.get(command.move);
    if (batch === undefined) return ENDED;
    if (batch.phase === 'published') return { kind: 'published', epoch: batch.epoch };
    const { plan, move } = planOf(state, batch);
    const { receipt } = command;
    const pauseMs = receipt.pauseMs ?? Math.max(0, timestampMs - receipt.freezeClockMs);
    const epoch = state.changeMap({ kind: 'owner', slots: batch.slots, from: batch.from, to: batch.to });
    state.putMove(plan.id, {
      ...move,
      moved: unionSlots(move.moved, batch.slots),
      keys: move.keys + receipt.keys,
      bytes: move.bytes + receipt.bytes,
      digest: addDigests(move.digest, receipt.sourceDigest),
      pauseMs: Math.max(move.pauseMs ?? 0, pauseMs),
      failures: 0,
      lastFailure: null,
      publishedMs: timestampMs,
      forward: plan.ending === null ? move.forward : unionSlots(move.forward, batch.slots),
    });
    const number = plan.receipts + 1;
    state.putPlan({ ...planOf(state, batch).plan, receipts: number });
    const { installIndex } = receipt;
    state.putBatch({ ...batch, phase: 'published', reason: null, receipt: number, epoch, installIndex });
    state.recordFreeze(batch.from, receipt.freezeIndex);
    const { planMove, slots, startedMs } = batch;
    const times = { startedMs, publishedMs: timestampMs };
    state.putReceipt(plan.id, number, {
      ...receipt,
      pauseMs,
      move: batch.move,
      planMove,
      slots,
      epoch,
      ...times,
    });
    return { kind: 'published', epoch };
  },
);

/** Records the intent to roll back, so that the next driver continues the rollback. */
export const cancelBatch = defineCommand(
  'cancel_batch',
  { move: field.count, reason: field.text },
  (state, command) => {
    const batch = state.batches.get(command.move);
    if (batch === undefined) return ENDED;
    if (batch.phase === 'published') return { kind: 'nothing', detail: 'that batch is published' };
    if (batch.phase === 'running') state.putBatch({ ...batch, phase: 'cancelling', reason: command.reason });
    return { kind: 'ok' };
  },
);

/** Both shards have rolled back. The slots become available for another attempt. */
export const batchAborted = defineCommand(
  'batch_aborted',
  { move: field.count, pauseMs: pause },
  (state, command, { timestampMs }) => {
    const batch = state.batches.get(command.move);
    if (batch === undefined) return ENDED;
    if (batch.phase !== 'cancelling') return { kind: 'nothing', detail: 'that batch is not being cancelled' };
    endAttempt(state, batch, command.pauseMs);
    // Replicas of the child may have forked, or may still do so, and checkpoints of different indexes must never meet in
    // one group.
    if (batch.split) replaceShard(state, batch.to, timestampMs);
    return { kind: 'ok' };
  },
);

function endAttempt(state: ControllerState, batch: SlotBatch, pauseMs: number | null): void {
  const { plan, move } = planOf(state, batch);
  state.dropBatch(batch.move);
  state.putMove(plan.id, {
    ...move,
    // A leader change is no evidence that the move cannot succeed.
    failures: batch.reason === DRIVER_ENDED ? move.failures : move.failures + 1,
    lastFailure: batch.reason,
    pauseMs: longer(move.pauseMs, pauseMs),
    undone: plan.ending === null ? move.undone : unionSlots(move.undone, batch.slots),
  });
}

/**
 * Gives up a shard that the running plan has created, and that owns no slot yet. Its replicas are not emptied, because
 * they would forget their votes and entries. Another group takes its place.
 *
 * A batch in flight may have been installed, which makes the shard the only owner of its slots. `unfrozen` must therefore
 * list all batches to the shard, and the proposer must know that their sources will keep serving the slots.
 */
export const replaceNewShard = defineCommand(
  'replace_new_shard',
  { shard: field.shard, unfrozen: z.array(field.count).readonly() },
  (state, { shard, unfrozen }, { timestampMs }) => {
    const isNew = state.runningPlan()?.newShards.some(({ id }) => id === shard) === true;
    if (!isNew || state.requireMap().shards.find(({ id }) => id === shard)?.slots.length !== 0)
      return { kind: 'nothing', detail: `${shardName(shard)} is not a new shard without slots` };
    const batches = [...state.batches.values()].filter(({ from, to }) => from === shard || to === shard);
    if (batches.some(({ move, phase }) => phase !== 'cancelling' || !unfrozen.includes(move)))
      return { kind: 'nothing', detail: `${shardName(shard)} may have installed slots` };
    for (const batch of batches) endAttempt(state, batch, null);
    replaceShard(state, shard, timestampMs);
    return { kind: 'ok' };
  },
  { level: LEVEL_6 },
);

/** Continues the plan with a new id in place of one of its new shards. A plan that is ending retires the shard anyway. */
function replaceShard(state: ControllerState, old: GroupId, timestampMs: number): void {
  const plan = state.runningPlan()!;
  if (plan.ending !== null) return;
  const entry = state.requireMap().shards.find(({ id }) => id === old)!;
  const id = state.nextShard;
  const renamed = (shard: GroupId): GroupId => (shard === old ? id : shard);
  const newShards = plan.newShards.map((shard) => ({ ...shard, id: renamed(shard.id) }));
  const placed = newShards.find((shard) => shard.id === id)!;
  // The planned nodes of a shard that starts empty may have left the cluster since.
  const child = isFormed(entry) ? { ...placed, members: entry.members } : initialShard(state.requireMap(), placed);
  state.retire(entry, timestampMs);
  state.changeMap({ kind: 'shards', shards: [child] });
  if (entry.weight !== WEIGHT_DEFAULT) state.changeMap({ kind: 'weights', weights: [[id, entry.weight]] });
  state.putPlan({
    ...plan,
    newShards,
    shares: plan.shares.map(([shard, slots]) => [renamed(shard), slots]),
    balance: plan.balance.map((each) => ({ ...each, shard: renamed(each.shard) })),
    ...(plan.resizes && { resizes: plan.resizes.map((each) => ({ ...each, shard: renamed(each.shard) })) }),
  });
  for (const move of plan.moves) if (move.to === old) state.putMove(plan.id, { ...move, to: id });
}

/** The source has purged the slots. A null `pauseMs` keeps the value recorded at publication. */
export const batchDone = defineCommand('batch_done', { move: field.count, pauseMs: pause }, (state, command) => {
  const batch = state.batches.get(command.move);
  if (batch === undefined) return ENDED;
  if (batch.phase !== 'published') return { kind: 'nothing', detail: 'that batch is not published' };
  const { plan, move } = planOf(state, batch);
  state.dropBatch(batch.move);
  if (command.pauseMs !== null) {
    state.putMove(plan.id, { ...move, pauseMs: longer(move.pauseMs, command.pauseMs) });
    const receipt = state.receipt(plan.id, batch.receipt);
    state.putReceipt(plan.id, batch.receipt, { ...receipt, pauseMs: command.pauseMs });
  }
  return { kind: 'ok' };
});

const longer = (a: number | null, b: number | null): number | null => (b === null ? a : Math.max(a ?? 0, b));

/** A batch never outlives its plan. */
function planOf(state: ControllerState, batch: SlotBatch): { plan: PlanState; move: PlanMove } {
  const plan = state.plan(batch.plan);
  const move = plan?.moves.find((other) => other.id === batch.planMove);
  if (plan === null || move === undefined) {
    throw new Error(`invariant: batch ${batch.move} belongs to unknown move ${batch.planMove} of ${batch.plan}`);
  }
  return { plan, move };
}
