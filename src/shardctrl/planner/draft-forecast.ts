/** Estimates a whole plan: first its splits, then its copies alongside its replica changes. */

import type { Work } from '../../raft/index.js';
import { DRIVER_DEFAULTS } from '../model/driver-settings.js';
import type { PlanLimits, SlotMove } from '../model/plan.js';
import { groupOf, nodesOf, type ShardMap } from '../model/shard-map.js';
import type { SlotSizes } from '../model/slot-stats.js';
import type { PlanDraft } from './plan-draft.js';
import { forecastOf, type PlanForecast, type PlanThroughput, SPLIT_COST_DEFAULT } from './plan-forecast.js';

/** Rough estimates for an unthrottled snapshot transfer. */
const SNAPSHOT_KEYS_PER_S = 50_000;
const SNAPSHOT_BYTES_PER_S = 32 * 1024 * 1024;
/** A key has a record and an entry in the slot index. */
const ROWS_PER_KEY = 2;

interface ForecastInputs {
  readonly map: ShardMap;
  readonly sizes: SlotSizes;
  readonly throughput: PlanThroughput;
  readonly limits: PlanLimits;
  /** The local node's throttle, which stands in for those of the others. */
  readonly throttle: { forecastMs(kind: 'copy' | 'snapshot', work: Work): number };
}

/** Returns null if the size of a moving slot is unknown, which means that its shard does not respond. */
export function forecastDraft(draft: PlanDraft, inputs: ForecastInputs): PlanForecast | null {
  const { sizes, throughput, limits } = inputs;
  const splits = draft.moves.filter(({ split }) => split);
  const copies = draft.moves.filter(({ split }) => !split);
  const copying = forecastOf(copies, sizes, throughput, DRIVER_DEFAULTS, limits);
  if (copying === null || splits.some(({ slots }) => sizes.sum(slots) === null)) return null;
  const { durationMs: splitMs, pauseMs: splitPauseMs } = throughput.split ?? SPLIT_COST_DEFAULT;
  const restMs = Math.max(copying.durationMs, throttledCopyMs(copies, inputs), replicaChangesMs(draft, inputs));
  return {
    batches: splits.length + copying.batches,
    durationMs: Math.round(splitRounds(splits, inputs) * splitMs + restMs),
    medianPauseMs: splits.length > copying.batches ? splitPauseMs : copying.medianPauseMs,
    maxPauseMs: Math.max(copying.maxPauseMs, splits.length > 0 ? splitPauseMs : 0),
  };
}

/** Adds up the amounts of each key, and returns the largest total. */
function largestTotal(amounts: readonly (readonly [key: unknown, amount: number])[]): number {
  const totals = new Map<unknown, number>();
  for (const [key, amount] of amounts) totals.set(key, (totals.get(key) ?? 0) + amount);
  return Math.max(0, ...totals.values());
}

/** How many splits run one after another under the driver's concurrency limits. */
function splitRounds(splits: readonly SlotMove[], { map, limits }: ForecastInputs): number {
  if (limits.maxRate !== null) return splits.length;
  const { batchesMax, batchesPerNodeMax } = DRIVER_DEFAULTS;
  const perSource = largestTotal(splits.map(({ from }) => [from, 1]));
  const perNode = largestTotal(splits.flatMap(({ from }) => nodesOf(groupOf(map, from)!)).map((node) => [node, 1]));
  return Math.ceil(Math.max(perSource, perNode / batchesPerNodeMax, splits.length / batchesMax));
}

/** A copy is paced by the node that leads its source. */
function throttledCopyMs(copies: readonly SlotMove[], { map, sizes, throttle }: ForecastInputs): number {
  return largestTotal(
    copies.map(({ from, slots }) => {
      const { keys, bytes } = sizes.sum(slots)!;
      return [nodesOf(groupOf(map, from)!)[0], throttle.forecastMs('copy', { rows: keys, bytes })];
    }),
  );
}

/** Changes run one at a time, and each new replica needs a snapshot. */
function replicaChangesMs({ resizes, balance }: PlanDraft, { throttle }: ForecastInputs): number {
  let totalMs = 0;
  for (const { shard, before, after } of resizes) {
    const size = balance.find((each) => each.shard === shard)!;
    const [keys, bytes] = [size.keys?.[1] ?? 0, size.bytes?.[1] ?? 0];
    const snapshotMs = Math.max(
      1_000 * (keys / SNAPSHOT_KEYS_PER_S + bytes / SNAPSHOT_BYTES_PER_S),
      throttle.forecastMs('snapshot', { rows: ROWS_PER_KEY * keys, bytes }),
    );
    totalMs += DRIVER_DEFAULTS.repairIntervalMs + snapshotMs * after.filter((node) => !before.includes(node)).length;
  }
  return totalMs;
}
