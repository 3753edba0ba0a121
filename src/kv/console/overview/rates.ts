/** The cluster's current rates. Reads and writes are the sums of the shards' rates, so that the pages agree. */
import type { ClusterView, StatsView } from '../../client/index.ts';
import { sum } from '../lib/format.ts';

export type Sample = StatsView['samples'][number];

export const requestsOf = ({ reads, writes, batches }: Sample): number => reads.per_s + writes.per_s + batches.per_s;

/** All are per second, over `rate_window_s`. A shard without a leader serves nothing, and counts as zero. */
export function currentRates({ shards, rate_window_s }: ClusterView, stats?: StatsView) {
  const samples = stats?.samples.slice((-rate_window_s * 1_000) / stats.interval_ms) ?? [];
  const mean = (value: (sample: Sample) => number) =>
    samples.length === 0 ? null : sum(samples.map(value))! / samples.length;
  return {
    reads: sum(shards.map((shard) => shard.reads_per_s ?? 0))!,
    writes: sum(shards.map((shard) => shard.writes_per_s ?? 0))!,
    requests: mean(requestsOf),
    errors: mean((sample) => sample.errors_per_s),
  };
}
