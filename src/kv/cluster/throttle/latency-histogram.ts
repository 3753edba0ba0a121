/**
 * A sparse histogram of latencies that can be summed over nodes. Its buckets are 9 % apart. Those of the metrics
 * (`DurationHistogram`) are up to 150 % apart, too coarse for the throttle and for a plan's latency report.
 */
import * as z from 'zod';
import type { LatencyView } from '../../api/index.ts';

const BUCKETS_PER_DOUBLING = 8;
/** Shorter latencies count as this one. */
const LOWEST_MS = 0.01;

const bucketOf = (latencyMs: number): number =>
  Math.ceil(BUCKETS_PER_DOUBLING * Math.log2(Math.max(latencyMs, LOWEST_MS)));
const upperBoundMs = (bucket: number): number => 2 ** (bucket / BUCKETS_PER_DOUBLING);

export const latencyCountsSchema = z.object({ maxMs: z.number(), buckets: z.array(z.tuple([z.int(), z.int()])) });
type LatencyCounts = z.infer<typeof latencyCountsSchema>;

export class LatencyHistogram {
  /** The number of latencies recorded. */
  total = 0;
  /** Counts by bucket number. The numbers are part of the peer protocol. */
  readonly #buckets = new Map<number, number>();
  #maxMs = 0;

  static sum(histograms: readonly LatencyHistogram[]): LatencyHistogram {
    const sum = new LatencyHistogram();
    for (const histogram of histograms) {
      for (const [bucket, count] of histogram.#buckets) sum.#increase(bucket, count);
      sum.#maxMs = Math.max(sum.#maxMs, histogram.#maxMs);
    }
    return sum;
  }

  record(latencyMs: number): void {
    this.#increase(bucketOf(latencyMs), 1);
    this.#maxMs = Math.max(this.#maxMs, latencyMs);
  }

  add({ maxMs, buckets }: LatencyCounts): this {
    for (const [bucket, count] of buckets) this.#increase(bucket, count);
    this.#maxMs = Math.max(this.#maxMs, maxMs);
    return this;
  }

  counts(): LatencyCounts {
    return { maxMs: this.#maxMs, buckets: [...this.#buckets] };
  }

  /** Returns the bounds of the latency that `share` of the requests exceed. Both are 0 if there were no requests. */
  tail(share: number): { readonly lowerMs: number; readonly upperMs: number } {
    let slower = 0;
    for (const [bucket, count] of [...this.#buckets].sort(([a], [b]) => b - a)) {
      slower += count;
      if (slower > share * this.total)
        return { lowerMs: upperBoundMs(bucket - 1), upperMs: Math.min(upperBoundMs(bucket), this.#maxMs) };
    }
    return { lowerMs: 0, upperMs: 0 };
  }

  /** The percentile is the upper bound of its bucket, so it is never too low. */
  summary(): LatencyView {
    const rounded = (latencyMs: number) => (this.total === 0 ? null : Number(latencyMs.toPrecision(3)));
    return { requests: this.total, p99_ms: rounded(this.tail(0.01).upperMs), max_ms: rounded(this.#maxMs) };
  }

  #increase(bucket: number, count: number): void {
    this.total += count;
    this.#buckets.set(bucket, (this.#buckets.get(bucket) ?? 0) + count);
  }
}
