/** Estimates a whole plan: first its splits, then its copies alongside its replica changes. */

import type { Work } from '../../raft/index.ts';
import { DRIVER_DEFAULTS } from '../model/driver-settings.ts';
import type { PlanLimits, SlotMove } from '../model/plan.ts';
import { groupOf, nodesOf, type ShardMap } from '../model/shard-map.ts';
import type { SlotSizes } from '../model/slot-stats.ts';
import { batchSizesFor } from './batch-packing.ts';
import type { PlanDraft } from './plan-draft.ts';
import {
  forecastOf,
  type PlanForecast,
  type PlanThroughput,
  SPLIT_COST_DEFAULT,
  THROUGHPUT_DEFAULT,
} from './plan-forecast.ts';

/** Rough estimates for an unthrottled snapshot, whose receiver checks each key. */
const SNAPSHOT_KEYS_PER_S = 400_000;
const SNAPSHOT_BYTES_PER_S = 128 * 1024 * 1024;
/** What the throttle charges for checking the two rows of a key in a file. */
const SNAPSHOT_ROWS_PER_KEY = 1 / 3;
/** The steps of a membership change, without its snapshots. */
const MEMBER_CHANGE_MS = 300;

/** Keys that change are copied again. At worst that doubles the work, since the driver then speeds the copy up. */
const CATCH_UP_FACTOR = { expected: 1.25, worst: 2 };
/** Hardware, data and clients make a plan faster or slower by about this factor. */
const UNCERTAINTY = 2.5;
const { batchMs, keysPerSecond, bytesPerSecond } = THROUGHPUT_DEFAULT;
const DEFAULT_RATES = { batchMs, keysPerSecond, bytesPerSecond };
/** The default rate is that of an idle machine. Until a copy has been measured, the range allows for a busy one. */
const BUSY_KEYS_PER_S = keysPerSecond / 4;

type ThrottledKind = 'copy' | 'import' | 'snapshot';
/** How long the throttle makes the work take. */
type ThrottledMs = (kind: ThrottledKind, work: Work) => number;

interface ForecastInputs {
  readonly map: ShardMap;
  readonly sizes: SlotSizes;
  readonly throughput: PlanThroughput;
  readonly limits: PlanLimits;
  /** The local node's throttle, which stands in for those of the others. */
  readonly throttle: {
    readonly isLimiting: boolean;
    forecastMs(kind: ThrottledKind, work: Work, planLatencyMs: number | undefined): number;
  };
}

export interface DraftForecast extends PlanForecast {
  /** The range around `durationMs`. */
  readonly shortestMs: number;
  readonly longestMs: number;
}

/** Returns null if the size of a moving slot is unknown, which means that its shard does not respond. */
export function forecastDraft(draft: PlanDraft, inputs: ForecastInputs): DraftForecast | null {
  const { sizes, throughput, limits, throttle } = inputs;
  // The low rate of a throttled plan says nothing about how fast the nodes can copy.
  const wasThrottled = throughput.plan !== null && !throughput.isFast && throughput.keysPerSecond < keysPerSecond;
  const unthrottled = { ...inputs, throughput: wasThrottled ? { ...throughput, ...DEFAULT_RATES } : throughput };
  const best = forecastWith(draft, unthrottled, () => 0);
  if (best === null) return null;
  const throttledMs =
    (catchUpFactor: number): ThrottledMs =>
    (kind, work) =>
      limits.fast
        ? 0
        : throttle.forecastMs(kind, work, limits.maxLatencyMs) * (kind === 'snapshot' ? 1 : catchUpFactor);
  const expected = limits.fast ? best : forecastWith(draft, inputs, throttledMs(CATCH_UP_FACTOR.expected))!;
  const copiedBytes = draft.moves.reduce((sum, { split, slots }) => sum + (split ? 0 : sizes.sum(slots)!.bytes), 0);
  const limitedMs = limits.maxRate === null ? 0 : (1_000 * copiedBytes) / limits.maxRate;
  const slowest =
    throughput.plan === null
      ? { ...throughput, keysPerSecond: Math.min(throughput.keysPerSecond, BUSY_KEYS_PER_S) }
      : throughput;
  const slow = forecastWith(draft, { ...inputs, throughput: slowest }, throttledMs(CATCH_UP_FACTOR.worst))!;
  return {
    ...expected,
    shortestMs: Math.floor(Math.max(limitedMs, best.durationMs / UNCERTAINTY)),
    longestMs: Math.round(UNCERTAINTY * slow.durationMs),
  };
}

function forecastWith(draft: PlanDraft, inputs: ForecastInputs, throttledMs: ThrottledMs): PlanForecast | null {
  const { sizes, throughput, limits, throttle } = inputs;
  const splits = draft.moves.filter(({ split }) => split);
  const copies = draft.moves.filter(({ split }) => !split);
  const copying = forecastOf(
    copies,
    sizes,
    throughput,
    batchSizesFor(DRIVER_DEFAULTS, limits, throttle.isLimiting),
    limits,
  );
  if (copying === null || splits.some(({ slots }) => sizes.sum(slots) === null)) return null;
  const { durationMs: splitMs, pauseMs: splitPauseMs } = throughput.split ?? SPLIT_COST_DEFAULT;
  const restMs = Math.max(
    copying.durationMs,
    throttledCopyMs(copies, inputs, throttledMs),
    replicaChangesMs(draft, throttledMs),
  );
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
  const perNode = largestTotal(splits.flatMap(({ from }) => nodesOf(groupOf(map, from)!)).map((node) => [node, 1]));
  return Math.ceil(Math.max(perNode, splits.length / DRIVER_DEFAULTS.batchesMax));
}

/** A copy is paced by the node that leads its source, whose rate also pays for the pages that it receives. */
function throttledCopyMs(
  copies: readonly SlotMove[],
  { map, sizes }: ForecastInputs,
  throttledMs: ThrottledMs,
): number {
  const leaderOf = (shard: number) => map.shards.find(({ id }) => id === shard)?.members[0]?.node;
  const amounts = copies.flatMap(({ from, to, slots }) => {
    const { keys: rows, bytes } = sizes.sum(slots)!;
    return [
      [leaderOf(from), throttledMs('copy', { rows, bytes })],
      [leaderOf(to) ?? to, throttledMs('import', { rows, bytes })],
    ] as const;
  });
  return largestTotal(amounts);
}

/** Each new replica needs a snapshot. Changes run in parallel, so the node that sends or receives the most decides. */
function replicaChangesMs({ resizes, balance }: PlanDraft, throttledMs: ThrottledMs): number {
  const amounts = resizes.flatMap(({ shard, before, after }) => {
    const size = balance.find((each) => each.shard === shard)!;
    const [keys, bytes] = [size.keys?.[1] ?? 0, size.bytes?.[1] ?? 0];
    const snapshotMs = Math.max(
      1_000 * (keys / SNAPSHOT_KEYS_PER_S + bytes / SNAPSHOT_BYTES_PER_S),
      throttledMs('snapshot', { rows: SNAPSHOT_ROWS_PER_KEY * keys, bytes }),
    );
    const added = after.filter((node) => !before.includes(node));
    const sender = before.find((node) => after.includes(node)) ?? before[0];
    return [
      [`from ${sender}`, MEMBER_CHANGE_MS + added.length * snapshotMs] as const,
      ...added.map((node) => [`to ${node}`, MEMBER_CHANGE_MS + snapshotMs] as const),
    ];
  });
  return resizes.length === 0 ? 0 : DRIVER_DEFAULTS.repairIntervalMs + largestTotal(amounts);
}
