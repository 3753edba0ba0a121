/** Estimates a plan's duration and pauses from the receipts of an earlier plan, or from defaults. */

import type { PlanId, PlanLimits, PlanState, SlotMove, StoredReceipt } from '../model/plan.ts';
import type { SlotSizes } from '../model/slot-stats.ts';
import { type BatchSizes, countBatches } from './batch-packing.ts';

/** Sent between nodes as is. */
export interface PlanThroughput {
  /** The plan that was measured, or null for the defaults. */
  readonly plan: PlanId | null;
  /** Present if the measured plan was not throttled. Otherwise the rates may be far below what the nodes can do. */
  readonly isFast?: true;
  /** Number of batches measured. */
  readonly batches: number;
  /** Overhead before the first batch and after the last: creating and retiring shards. */
  readonly overheadMs: number;
  /** Fixed cost per batch. */
  readonly batchMs: number;
  readonly keysPerSecond: number;
  readonly bytesPerSecond: number;
  /** Median and maximum pause. */
  readonly pauseMs: number;
  readonly longestPauseMs: number;
  /** Absent until a split has been measured. The fields above describe copies. */
  readonly split?: SplitCost;
}

/** The cost of one split, which hardly depends on the amount of data. */
export interface SplitCost {
  /** The plan that was measured, or null for the defaults. */
  readonly plan: PlanId | null;
  readonly durationMs: number;
  readonly pauseMs: number;
}

/** Measured on three busy nodes sharing two cores with their clients. */
export const SPLIT_COST_DEFAULT: SplitCost = { plan: null, durationMs: 1_000, pauseMs: 30 };

/** The cost of the plan's median split. Null if it has published none. */
export function splitCostOf({ id, moves }: PlanState): SplitCost | null {
  const costs = moves
    .filter((move) => move.split && move.publishedMs !== null)
    .map((move) => ({ plan: id, durationMs: move.publishedMs! - move.startedMs!, pauseMs: move.pauseMs! }))
    .sort((a, b) => a.durationMs - b.durationMs);
  return costs[costs.length >> 1] ?? null;
}

/** An unthrottled copy on three nodes that share two cores. The forecast adds the throttle's delays separately. */
export const THROUGHPUT_DEFAULT: PlanThroughput = {
  plan: null,
  batches: 0,
  overheadMs: 200,
  batchMs: 60,
  keysPerSecond: 32_000,
  bytesPerSecond: 8 * 1024 * 1024,
  pauseMs: 50,
  longestPauseMs: 150,
};

/** The round trips that a batch, a split or the setup of a plan needs, mostly for commits in three groups. */
const ROUND_TRIPS_PER_STEP = 15;
/** A copy has 1,024 keys in flight, for a round trip to the destination's leader and one to its followers. */
const KEYS_PER_ROUND_TRIP = 512;

/** Adds the delays of distant nodes to those costs that have not been measured. */
export function atDistance(throughput: PlanThroughput, roundTripMs: number): PlanThroughput {
  const stepMs = ROUND_TRIPS_PER_STEP * roundTripMs;
  const split = throughput.split ?? { ...SPLIT_COST_DEFAULT, durationMs: SPLIT_COST_DEFAULT.durationMs + stepMs };
  if (throughput.plan !== null) return { ...throughput, split };
  return {
    ...throughput,
    overheadMs: throughput.overheadMs + stepMs,
    batchMs: throughput.batchMs + stepMs,
    keysPerSecond: 1 / (1 / throughput.keysPerSecond + roundTripMs / 1_000 / KEYS_PER_ROUND_TRIP),
    split,
  };
}

/** How many times as long as the defaults a slow or busy machine takes without any throttle. */
const SLOW_MACHINE = 2.5;

/** Measures the throughput of a plan's copies. Returns null if they have no receipts. */
export function throughputOf(plan: PlanState, receipts: readonly StoredReceipt[]): PlanThroughput | null {
  const splits = new Set(plan.moves.filter(({ split }) => split).map(({ id }) => id));
  const onlyCopies = splits.size === 0 && plan.resizes === undefined;
  const copies = receipts.filter((receipt) => !splits.has(receipt.planMove));
  if (copies.length === 0) return null;
  const spans = copies.map(({ startedMs, publishedMs }): Span => [startedMs, publishedMs]);
  const keys = copies.reduce((sum, receipt) => sum + receipt.keys, 0);
  const bytes = copies.reduce((sum, receipt) => sum + receipt.bytes, 0);
  // One plan cannot separate the costs of batches, keys and bytes, so scale all defaults by one factor. The throttle
  // delays only keys and bytes, so what exceeds the effect of a slow machine is attributed to those.
  const { batchMs, keysPerSecond, bytesPerSecond } = THROUGHPUT_DEFAULT;
  const busyMs = busyTimeMs(spans);
  const dataMs = workloadTimeMs(THROUGHPUT_DEFAULT, { batches: 0, keys, bytes });
  const slowdown = busyMs / (spans.length * batchMs + dataMs);
  const isThrottled = !plan.fast && dataMs > 0 && slowdown > SLOW_MACHINE;
  const measuredBatchMs = batchMs * (isThrottled ? SLOW_MACHINE : slowdown);
  const dataSlowdown = isThrottled ? (busyMs - spans.length * measuredBatchMs) / dataMs : slowdown;
  return {
    plan: plan.id,
    ...(plan.fast && { isFast: true }),
    batches: spans.length,
    overheadMs: (onlyCopies ? overheadTimeMs(plan, spans) : null) ?? THROUGHPUT_DEFAULT.overheadMs,
    batchMs: measuredBatchMs,
    keysPerSecond: keysPerSecond / dataSlowdown,
    bytesPerSecond: bytesPerSecond / dataSlowdown,
    ...pausesOf(copies),
  };
}

type Span = readonly [fromMs: number, toMs: number];

interface Workload {
  readonly batches: number;
  readonly keys: number;
  readonly bytes: number;
}

const workloadTimeMs = (throughput: PlanThroughput, { batches, keys, bytes }: Workload): number =>
  batches * throughput.batchMs +
  (1_000 * keys) / throughput.keysPerSecond +
  (1_000 * bytes) / throughput.bytesPerSecond;

/** Exceeds the time a plan waits for retired replicas to be deleted. */
const MAX_OVERHEAD_MS = 120_000;

/**
 * Returns null unless the plan succeeded, or if the overhead is so long that the plan must have been paused or blocked.
 */
function overheadTimeMs({ createdMs, endedMs, status }: PlanState, spans: readonly Span[]): number | null {
  if (endedMs === null || status === 'cancelled' || status === 'failed') return null;
  const firstMs = Math.min(...spans.map(([fromMs]) => fromMs));
  const lastMs = Math.max(...spans.map(([, toMs]) => toMs));
  const overheadMs = Math.max(0, firstMs - createdMs) + Math.max(0, endedMs - lastMs);
  return overheadMs > Math.max(MAX_OVERHEAD_MS, busyTimeMs(spans)) ? null : overheadMs;
}

/** The length of the union of the spans, which excludes time when no batch was running. */
function busyTimeMs(spans: readonly Span[]): number {
  let [busyMs, untilMs] = [0, Number.NEGATIVE_INFINITY];
  for (const [fromMs, toMs] of [...spans].sort((a, b) => a[0] - b[0])) {
    busyMs += Math.max(0, toMs - Math.max(fromMs, untilMs));
    untilMs = Math.max(untilMs, toMs);
  }
  return busyMs;
}

function pausesOf(receipts: readonly StoredReceipt[]): Pick<PlanThroughput, 'pauseMs' | 'longestPauseMs'> {
  const pausesMs = receipts.flatMap(({ pauseMs }) => (pauseMs === null ? [] : [pauseMs])).sort((a, b) => a - b);
  const [pauseMs, maxPauseMs] = [pausesMs[pausesMs.length >> 1], pausesMs.at(-1)];
  if (pauseMs !== undefined && maxPauseMs !== undefined) return { pauseMs, longestPauseMs: maxPauseMs };
  return { pauseMs: THROUGHPUT_DEFAULT.pauseMs, longestPauseMs: THROUGHPUT_DEFAULT.longestPauseMs };
}

export interface PlanForecast {
  readonly batches: number;
  readonly durationMs: number;
  readonly medianPauseMs: number;
  readonly maxPauseMs: number;
}

/** Returns null if the size of a moving slot is unknown. */
export function forecastOf(
  moves: readonly SlotMove[],
  sizes: SlotSizes,
  throughput: PlanThroughput,
  batchSizes: BatchSizes,
  limits: PlanLimits,
): PlanForecast | null {
  let [batches, keys, bytes] = [0, 0, 0];
  for (const { slots } of moves) {
    const size = sizes.sum(slots);
    if (size === null) return null;
    keys += size.keys;
    bytes += size.bytes;

    batches += countBatches(slots, (slot) => sizes.of(slot), batchSizes);
  }
  if (batches === 0) return { batches, durationMs: 0, medianPauseMs: 0, maxPauseMs: 0 };
  const limitedMs = limits.maxRate === null ? 0 : (1_000 * bytes) / limits.maxRate;
  const workloadMs = Math.max(workloadTimeMs(throughput, { batches, keys, bytes }), limitedMs);
  const capped = (pauseMs: number): number => (limits.adaptivePause ? pauseMs : Math.min(pauseMs, limits.maxPauseMs));
  return {
    batches,
    durationMs: Math.round(throughput.overheadMs + workloadMs),
    medianPauseMs: capped(throughput.pauseMs),
    maxPauseMs: capped(throughput.longestPauseMs),
  };
}
