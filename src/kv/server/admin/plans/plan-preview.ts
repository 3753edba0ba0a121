/** Converts a plan's expected results to their API form: shard sizes, replica placement and duration. */
import {
  type DraftForecast,
  nodesOf,
  type PlacedShard,
  type PlanLimits,
  type PlanThroughput,
  type ShardBalance,
  type ShardMap,
  type SlotMove,
  SPLIT_COST_DEFAULT,
  type SplitCost,
  shardName,
} from '../../../../shardctrl/index.ts';
import type { NewShardView, PredictedView, ShardBalanceView } from '../../../api/index.ts';

export function balanceView(balance: readonly ShardBalance[], excluded: readonly number[]): ShardBalanceView[] {
  return balance.map(({ shard, weight, slots, keys, bytes }) => ({
    shard: shardName(shard),
    weight,
    excluded: excluded.includes(shard),
    slots_before: slots[0],
    slots_after: slots[1],
    keys_before: keys?.[0] ?? null,
    keys_after: keys?.[1] ?? null,
    bytes_before: bytes?.[0] ?? null,
    bytes_after: bytes?.[1] ?? null,
  }));
}

export const newShardView = (shard: Pick<PlacedShard, 'id' | 'members'>): NewShardView => ({
  id: shardName(shard.id),
  members: nodesOf(shard),
});

/** Includes the zone and host of each member. The first member is the preferred leader. */
export function placedShardView(shard: PlacedShard, map: ShardMap): NewShardView {
  const placement = nodesOf(shard).map((node, i) => {
    const labels = map.nodes.find(({ id }) => id === node)?.labels;
    return { node, zone: labels?.['zone'] ?? null, host: labels?.['host'] ?? null, leads: i === 0 };
  });
  return { ...newShardView(shard), placement };
}

const KIB = 1024;
const MIB = 1024 * KIB;

const rateText = (bytesPerS: number): string =>
  bytesPerS < MIB / 10 ? `${(bytesPerS / KIB).toFixed(1)} KiB/s` : `${(bytesPerS / MIB).toFixed(1)} MiB/s`;

/** @param forecast null if slot statistics are unavailable */
export function predictedView(
  moves: readonly SlotMove[],
  forecast: DraftForecast | null,
  throughput: PlanThroughput,
  { maxRate }: Pick<PlanLimits, 'maxRate'>,
): PredictedView {
  const rateLimit = maxRate === null ? '' : `; copying is limited to ${rateText(maxRate)}`;
  const splitCost = throughput.split ?? SPLIT_COST_DEFAULT;
  const splits = moves.filter(({ split }) => split).length;
  const onlySplits = splits > 0 && splits === moves.length;
  const source = [
    ...(splits > 0 ? [splitSourceOf(splitCost)] : []),
    ...(onlySplits ? [] : [`${sourceOf(throughput)}${rateLimit}`]),
  ].join('; ');
  const basis = (onlySplits ? splitCost : throughput).plan === null ? 'defaults' : 'measured';
  return {
    time_ms: forecast?.durationMs ?? null,
    time_ms_min: forecast?.shortestMs ?? null,
    time_ms_max: forecast?.longestMs ?? null,
    pause_ms: forecast && Math.round(forecast.medianPauseMs),
    pause_ms_max: forecast && Math.round(forecast.maxPauseMs),
    batches: forecast?.batches ?? null,
    basis,
    from: forecast === null ? `unknown: some shards did not report slot statistics; ${source}` : source,
  };
}

const splitSourceOf = ({ plan, durationMs }: SplitCost): string =>
  `each split takes ${(durationMs / 1_000).toFixed(1)} s ` +
  (plan === null ? '(a typical value, as this cluster has measured no split yet)' : `(measured in plan ${plan})`);

function sourceOf({ plan, batches, overheadMs, batchMs, keysPerSecond, bytesPerSecond }: PlanThroughput): string {
  const rates = `${Math.round(keysPerSecond)} keys/s or ${rateText(bytesPerSecond)}`;
  const fixed = `${Math.round(batchMs)} ms per batch and ${(overheadMs / 1_000).toFixed(1)} s for setup`;
  const origin =
    plan === null
      ? 'typical values, as no plan has moved enough yet to measure'
      : `measured from the ${batches} receipts of plan ${plan}`;
  return `copies run at ${rates}, plus ${fixed} (${origin})`;
}
