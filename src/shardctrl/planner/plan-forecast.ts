/**
 * How long a plan will take, and how long its slots will pause: by the pace of the newest plan that has moved anything, as
 * its receipts tell it, else by that of this build on a small machine. Pure.
 */

import type { DriverSettings } from '../model/driver-settings.js';
import type { PlanId, PlanLimits, PlanState, StoredReceipt } from '../model/plan.js';
import type { SlotSizes } from '../model/slot-stats.js';
import { countBatches } from './batch-packing.js';
import type { SlotMove } from './planner.js';

export interface PlanThroughput {
  /** Whose receipts tell it; null: none, these are the defaults. */
  readonly plan: PlanId | null;
  /** How many receipts. */
  readonly batches: number;
  /** Before the first batch and after the last: shards are made, space is given back, what is left of shards is removed. */
  readonly around_ms: number;
  /** What a batch costs beside what is in it. */
  readonly batch_ms: number;
  readonly keys_per_s: number;
  readonly bytes_per_s: number;
  /** Of a batch in the middle, and the longest. */
  readonly pause_ms: number;
  readonly pause_ms_max: number;
}

/** Of three nodes that share two cores with their clients. */
export const THROUGHPUT_DEFAULT: PlanThroughput = {
  plan: null,
  batches: 0,
  around_ms: 1_500,
  batch_ms: 60,
  keys_per_s: 8_000,
  bytes_per_s: 8 * 1024 * 1024,
  pause_ms: 50,
  pause_ms_max: 150,
};

/** null: the receipts do not tell when their batches ran, or there are none. */
export function throughputOf(plan: PlanState, receipts: readonly StoredReceipt[]): PlanThroughput | null {
  const timed = receipts.filter(
    ({ started_ms: startedMs, published_ms: publishedMs }) => startedMs !== undefined && publishedMs !== undefined,
  );
  if (timed.length === 0) return null;
  const spans = timed.map(({ started_ms: startedMs, published_ms: publishedMs }): Span => [startedMs!, publishedMs!]);
  const keys = timed.reduce((sum, receipt) => sum + receipt.keys, 0);
  const bytes = timed.reduce((sum, receipt) => sum + receipt.bytes, 0);
  // One plan cannot tell what batches cost, what keys and what bytes: only how much slower all of it was than by the defaults.
  const times = busyTimeMs(spans) / contentTimeMs(THROUGHPUT_DEFAULT, { batches: spans.length, keys, bytes });
  const { batch_ms: batchMs, keys_per_s: keysPerSecond, bytes_per_s: bytesPerSecond } = THROUGHPUT_DEFAULT;
  return {
    plan: plan.id,
    batches: spans.length,
    around_ms: aroundTimeMs(plan, spans) ?? THROUGHPUT_DEFAULT.around_ms,
    batch_ms: batchMs * times,
    keys_per_s: keysPerSecond / times,
    bytes_per_s: bytesPerSecond / times,
    ...pausesOf(timed),
  };
}

type Span = readonly [fromMs: number, toMs: number];

interface Content {
  readonly batches: number;
  readonly keys: number;
  readonly bytes: number;
}

const contentTimeMs = (pace: PlanThroughput, { batches, keys, bytes }: Content): number =>
  batches * pace.batch_ms + (1_000 * keys) / pace.keys_per_s + (1_000 * bytes) / pace.bytes_per_s;

/** More than a plan waits at its end for nodes to remove what is left of shards. */
const AROUND_MAX_MS = 120_000;

/**
 * null: it has not ended yet, or was ended, perhaps after a long pause. Or it took longer than that, and than all batches: then it was
 * paused, or waited for a shard.
 */
function aroundTimeMs(
  { created_ms: createdMs, ended_ms: endedMs, status }: PlanState,
  spans: readonly Span[],
): number | null {
  if (endedMs === null || status === 'cancelled' || status === 'failed') return null;
  const firstMs = Math.min(...spans.map(([fromMs]) => fromMs));
  const lastMs = Math.max(...spans.map(([, toMs]) => toMs));
  const aroundMs = Math.max(0, firstMs - createdMs) + Math.max(0, endedMs - lastMs);
  return aroundMs > Math.max(AROUND_MAX_MS, busyTimeMs(spans)) ? null : aroundMs;
}

/** How long at least one of them ran: not while the plan was paused or waited for a shard. */
function busyTimeMs(spans: readonly Span[]): number {
  let [busyMs, untilMs] = [0, Number.NEGATIVE_INFINITY];
  for (const [fromMs, toMs] of [...spans].sort((a, b) => a[0] - b[0])) {
    busyMs += Math.max(0, toMs - Math.max(fromMs, untilMs));
    untilMs = Math.max(untilMs, toMs);
  }
  return busyMs;
}

function pausesOf(receipts: readonly StoredReceipt[]): Pick<PlanThroughput, 'pause_ms' | 'pause_ms_max'> {
  const pausesMs = receipts
    .flatMap(({ pause_ms: pauseMs }) => (pauseMs === null ? [] : [pauseMs]))
    .sort((a, b) => a - b);
  const [pauseMs, pause_ms_max] = [pausesMs[pausesMs.length >> 1], pausesMs.at(-1)];
  if (pauseMs !== undefined && pause_ms_max !== undefined) return { pause_ms: pauseMs, pause_ms_max };
  return { pause_ms: THROUGHPUT_DEFAULT.pause_ms, pause_ms_max: THROUGHPUT_DEFAULT.pause_ms_max };
}

export interface PlanForecast {
  readonly batches: number;
  readonly durationMs: number;
  readonly medianPauseMs: number;
  readonly maxPauseMs: number;
}

export type BatchSizes = Pick<DriverSettings, 'batchKeys' | 'batchBytes' | 'batchSlots'>;

/** null: it is not known what the slots hold. */
export function forecastOf(
  moves: readonly SlotMove[],
  sizes: SlotSizes,
  pace: PlanThroughput,
  batchSizes: BatchSizes,
  limits: PlanLimits,
): PlanForecast | null {
  let [batches, keys, bytes] = [0, 0, 0];
  for (const { slots } of moves) {
    const held = sizes.sum(slots);
    if (held === null) return null;
    keys += held.keys;
    bytes += held.bytes;
    const { batchKeys, batchBytes, batchSlots } = batchSizes;
    // As the driver will cut them, if nothing changes.
    batches += countBatches(slots, (slot) => sizes.of(slot), { keys: batchKeys, bytes: batchBytes, slots: batchSlots });
  }
  if (batches === 0) return { batches, durationMs: 0, medianPauseMs: 0, maxPauseMs: 0 };
  const limitedMs = limits.maxRate === null ? 0 : (1_000 * bytes) / limits.maxRate;
  const contentMs = Math.max(contentTimeMs(pace, { batches, keys, bytes }), limitedMs);
  // Longer they must not be.
  const within = (pauseMs: number): number => Math.min(pauseMs, limits.max_pause_ms ?? pauseMs);
  return {
    batches,
    durationMs: Math.round(pace.around_ms + contentMs),
    medianPauseMs: within(pace.pause_ms),
    maxPauseMs: within(pace.pause_ms_max),
  };
}
