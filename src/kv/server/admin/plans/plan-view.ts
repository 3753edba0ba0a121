/** Converts plans, dry runs and receipts to their API form. */

import {
  countSlots,
  type DraftForecast,
  formatSlots,
  isFinished,
  isMoved,
  type PlanDraft,
  type PlanLimits,
  type PlanMove,
  type PlanState,
  type PlanThroughput,
  type ShardMap,
  type ShardResize,
  type SlotBatch,
  type SlotSizes,
  type StoredReceipt,
  shardName,
  undoneBy,
} from '../../../../shardctrl/index.ts';
import type { PlanMoveView, PlanView, ReceiptsView } from '../../../api/index.ts';
import type { ClusterClock } from '../../../cluster/time/cluster-clock.ts';
import { endingOf } from './plan-ending.ts';
import { planEta, progressOf } from './plan-eta.ts';
import { balanceView, newShardView, placedShardView, predictedView } from './plan-preview.ts';
import { withActualResult } from './plan-result.ts';

type ReplicaChangeView = NonNullable<PlanView['replica_changes']>[number];

export function planView(
  plan: PlanState,
  batches: readonly SlotBatch[],
  clock: Pick<ClusterClock, 'nowMs' | 'dateOf'>,
): PlanView {
  // A plan that is still stopping has its reason in `ending`.
  const reason = plan.reason ?? plan.ending?.reason ?? null;
  const pausesMs = plan.moves.flatMap(({ pauseMs }) => pauseMs ?? []);
  const undoes = undoneBy(plan);
  const result = withActualResult(plan);
  return {
    id: plan.id,
    state: plan.status,
    ...(reason === null ? {} : { reason }),
    ...(plan.cause === undefined ? {} : { cause: plan.cause }),
    ...(undoes === null ? {} : { undoes }),
    created: clock.dateOf(plan.createdMs),
    ...(plan.endedMs === null ? {} : { ended: clock.dateOf(plan.endedMs) }),
    max_pause_ms: plan.maxPauseMs,
    ...(plan.adaptivePause && { adaptive_pause: true }),
    ...(plan.maxRate === undefined ? {} : { max_rate_bytes: plan.maxRate }),
    ...(plan.maxLatencyMs !== undefined && { max_latency_ms: plan.maxLatencyMs }),
    ...(plan.fast && { fast: true }),
    ...planEta(plan, batches, clock.nowMs()),
    moves: plan.moves.map((move) => moveView(plan, move, batches, clock.nowMs())),
    batches_in_flight: batches.filter((batch) => batch.plan === plan.id).length,
    serving: plan.pruned ? plan.status === 'done' : plan.moves.every(isMoved),
    longest_pause_ms: pausesMs.length === 0 ? null : Math.round(pausesMs.reduce((a, b) => Math.max(a, b))),
    shares: sharesOf(result.shares),
    new_shards: result.newShards.map((shard) => ({ ...newShardView(shard), ...relocatedMembers(plan, shard.id) })),
    retired_shards: result.retiring.map(shardName),
    warnings: plan.pruned ? ['the moves and receipts of this old plan are no longer kept'] : plan.warnings,
    ...commonFields(result),
    ...replicaChanges(plan, plan.status),
  };
}

interface DraftContext {
  readonly map: ShardMap;
  readonly sizes: SlotSizes;
  readonly throughput: PlanThroughput;
  readonly limits: PlanLimits;
  /** Null if slot statistics are unavailable. */
  readonly forecast: DraftForecast | null;
  readonly nowMs: number;
}

/** Converts the result of a dry run. */
export function draftView(
  draft: PlanDraft,
  { map, sizes, throughput, limits, forecast, nowMs }: DraftContext,
): PlanView {
  return {
    id: 'dry-run',
    state: 'planned',
    created: new Date(nowMs).toISOString(),
    ...(limits.maxRate !== null && { max_rate_bytes: limits.maxRate }),
    ...(limits.maxLatencyMs !== undefined && { max_latency_ms: limits.maxLatencyMs }),
    ...(limits.fast && { fast: true }),
    moves: draft.moves.map(({ from, to, slots, split }, i) => ({
      id: `m${i + 1}`,
      slots: formatSlots(slots),
      slot_count: countSlots(slots),
      from: shardName(from),
      to: shardName(to),
      method: methodOf(split),
      phase: 'planned',
      keys: sizes.sum(slots)?.keys ?? null,
      bytes: sizes.sum(slots)?.bytes ?? null,
      rate: null,
      eta_ms: null,
      pause_ms: null,
      checksum: null,
    })),
    shares: sharesOf(draft.shares),
    new_shards: draft.newShards.map((shard) => placedShardView(shard, map)),
    retired_shards: draft.retiring.map(shardName),
    warnings: draft.warnings,
    ...commonFields(draft),
    balance: balanceView(draft.balance, draft.excludedShards).map((share) => ({
      ...share,
      weight_before: map.shards.find(({ id }) => shardName(id) === share.shard)?.weight ?? share.weight,
    })),
    ...replicaChanges(draft, 'planned'),
    predicted: predictedView(draft.moves, forecast, throughput, limits),
  };
}

const commonFields = ({ by, excludedShards, excludedNodes, balance }: PlanState | PlanDraft) => ({
  by,
  excluded_shards: excludedShards.map(shardName),
  excluded_nodes: excludedNodes,
  balance: balanceView(balance, excludedShards),
});

function replicaChanges(
  { resizes = [] }: PlanState | PlanDraft,
  state: PlanView['state'],
): Pick<PlanView, 'replica_changes'> {
  const changes = resizes.map(({ shard, before, after, phase }) => ({
    shard: shardName(shard),
    before,
    after,
    phase: resizePhase(phase, state),
  }));
  return changes.length === 0 ? {} : { replica_changes: changes };
}

function resizePhase(phase: ShardResize['phase'], state: PlanView['state']): ReplicaChangeView['phase'] {
  if (phase === 'outlasting') return 'changing';
  if (phase === 'done' || state === 'running' || state === 'paused') return phase;
  return phase === 'changing' ? 'unknown' : state;
}

/** A shard that is split off starts on the nodes of its source, and stays there if the plan stops before moving it. */
function relocatedMembers(plan: PlanState, shard: number): { members: readonly string[] } | undefined {
  const resize = plan.resizes?.find((each) => each.shard === shard);
  return resize && { members: isFinished(plan) && resize.phase === 'waiting' ? resize.before : resize.after };
}

const methodOf = (split: boolean | undefined): PlanMoveView['method'] => (split ? 'split' : 'copy');

const sharesOf = (shares: readonly (readonly [number, number])[]): Record<string, number> =>
  Object.fromEntries(shares.map(([shard, slots]) => [shardName(shard), slots]));

function moveView(plan: PlanState, move: PlanMove, batches: readonly SlotBatch[], nowMs: number): PlanMoveView {
  const moveBatches = batches.filter((batch) => batch.plan === plan.id && batch.planMove === move.id);
  const phase = phaseOf(plan, move, moveBatches);
  const slotCount = countSlots(move.slots);
  const movedCount = countSlots(move.moved);
  const { keys, bytes, rate, etaMs } = progressOf(plan, move, batches, nowMs);
  const ending = endingOf(plan, move, moveBatches);
  return {
    id: move.id,
    slots: formatSlots(move.slots),
    slot_count: slotCount,
    from: shardName(move.from),
    to: shardName(move.to),
    method: methodOf(move.split),
    phase,
    keys,
    bytes,
    rate,
    eta_ms: etaMs,
    pause_ms: move.pauseMs === null ? null : Math.round(move.pauseMs),
    checksum: movedCount === 0 ? null : move.digest,
    ...(ending === null ? {} : { ending }),
  };
}

/** Converts one page of receipts. `after` is the number of receipts before the page. */
export function receiptsView(plan: PlanState, receipts: readonly StoredReceipt[], after: number): ReceiptsView {
  const moves = new Map(plan.moves.map((move) => [move.id, move]));
  const last = after + receipts.length;
  return {
    id: plan.id,
    receipts: receipts.map((receipt, i) => {
      const move = moves.get(receipt.planMove);
      if (move === undefined)
        throw new Error(`invariant: plan ${plan.id} has a receipt for unknown move ${receipt.planMove}`);
      return {
        number: after + i + 1,
        move: receipt.planMove,
        from: shardName(move.from),
        to: shardName(move.to),
        method: methodOf(move.split),
        slots: formatSlots(receipt.slots),
        slot_count: countSlots(receipt.slots),
        keys: receipt.keys,
        bytes: receipt.bytes,
        idempotency_records: receipt.idempotencyRecords,
        source_checksum: receipt.sourceDigest,
        destination_checksum: receipt.destinationDigest,
        freeze_index: receipt.freezeIndex,
        install_index: receipt.installIndex,
        revision: String(receipt.revision),
        epoch: receipt.epoch,
        pause_ms: receipt.pauseMs,
      };
    }),
    ...(last < plan.receipts ? { next: last } : {}),
  };
}

function phaseOf(plan: PlanState, move: PlanMove, batches: readonly SlotBatch[]): string {
  if (batches.some((batch) => batch.phase === 'cancelling')) return 'undoing';
  if (batches.some((batch) => batch.phase === 'running')) return 'moving';
  if (batches.some((batch) => batch.phase === 'published')) return isMoved(move) ? 'purging' : 'moving';
  if (isMoved(move)) return 'done';
  if (plan.status === 'running' || plan.status === 'paused') return move.startedMs === null ? 'waiting' : 'moving';
  return plan.status;
}
