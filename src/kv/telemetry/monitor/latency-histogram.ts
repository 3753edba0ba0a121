/**
 * A sparse histogram of latencies that can be summed over nodes. Its buckets are 9 % apart. Those of the metrics are up
 * to 150 % apart, which cannot show whether a percentile has doubled.
 */
import * as z from 'zod';
import type { LatencyView } from '../../api/index.js';

const BUCKETS_PER_DOUBLING = 8;
/** Shorter latencies count as this one. */
const LOWEST_MS = 0.01;

export const latencyCountsSchema = z.object({ maxMs: z.number(), buckets: z.array(z.tuple([z.int(), z.int()])) });
type LatencyCounts = z.infer<typeof latencyCountsSchema>;

export class LatencyHistogram {
  readonly #buckets = new Map<number, number>();
  #maxMs = 0;

  record(latencyMs: number): void {
    this.#increase(Math.ceil(BUCKETS_PER_DOUBLING * Math.log2(Math.max(latencyMs, LOWEST_MS))), 1);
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

  /** The percentile is the upper bound of its bucket, so it is never too low. */
  summary(): LatencyView {
    const slowestFirst = [...this.#buckets].sort(([a], [b]) => b - a);
    const requests = slowestFirst.reduce((sum, [, count]) => sum + count, 0);
    let slower = 0;
    for (const [bucket, count] of slowestFirst) {
      slower += count;
      if (100 * slower <= requests) continue;
      const p99Ms = Math.min(2 ** (bucket / BUCKETS_PER_DOUBLING), this.#maxMs);
      return { requests, p99_ms: Number(p99Ms.toPrecision(3)), max_ms: Number(this.#maxMs.toPrecision(3)) };
    }
    return { requests, p99_ms: null, max_ms: null };
  }

  #increase(bucket: number, count: number): void {
    this.#buckets.set(bucket, (this.#buckets.get(bucket) ?? 0) + count);
  }
}
