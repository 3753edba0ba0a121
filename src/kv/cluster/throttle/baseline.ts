/** Estimates the clients' p99 at rest from intervals without background work. */

const BUCKETS_PER_DOUBLING = 8;
const MIN_LATENCY_MS = 1 / 8;
/** Up to 8 s. */
const BUCKETS = 16 * BUCKETS_PER_DOUBLING + 1;
/** As many as one probe yields. */
const TICKS_PER_SAMPLE = 3;
const MAX_SAMPLES = 8;
/** Covers four probes. */
const MAX_SAMPLE_AGE_MS = 35_000;

const bucketOf = (latencyMs: number): number =>
  Math.min(BUCKETS - 1, Math.floor(BUCKETS_PER_DOUBLING * Math.log2(Math.max(1, latencyMs / MIN_LATENCY_MS))));

/** Finer than `DurationHistogram`, whose buckets are wider than the increase that must be detected. */
export class LatencyHistogram {
  readonly #counts = new Uint32Array(BUCKETS);
  total = 0;

  record(latencyMs: number): void {
    this.#counts[bucketOf(latencyMs)]!++;
    this.total++;
  }

  countAbove(latencyMs: number): number {
    return this.#counts.subarray(bucketOf(latencyMs) + 1).reduce((sum, count) => sum + count, 0);
  }

  static p99Ms(histograms: readonly LatencyHistogram[]): number {
    let allowed = histograms.reduce((sum, { total }) => sum + total, 0) / 100;
    let bucket = BUCKETS - 1;
    for (; bucket > 0; bucket--) {
      for (const histogram of histograms) allowed -= histogram.#counts[bucket]!;
      if (allowed < 0) break;
    }
    return MIN_LATENCY_MS * 2 ** (bucket / BUCKETS_PER_DOUBLING);
  }
}

export class Baseline {
  /** Null until clients have been observed at rest. */
  p99Ms: number | null = null;
  #pending: LatencyHistogram[] = [];
  #samples: { readonly atMs: number; readonly p99Ms: number }[] = [];
  /** Bounded by their age. */
  #ticks: { readonly atMs: number; readonly latencies: LatencyHistogram }[] = [];

  /** Counts rare stalls, which most samples miss and `p99Ms` therefore leaves out. */
  shareAbove(latencyMs: number): number {
    const total = this.#ticks.reduce((sum, { latencies }) => sum + latencies.total, 0);
    return this.#ticks.reduce((sum, { latencies }) => sum + latencies.countAbove(latencyMs), 0) / Math.max(1, total);
  }

  /** Adds the latencies of one tick without background work. */
  add(latencies: LatencyHistogram, nowMs: number): void {
    this.#ticks = this.#ticks.filter(({ atMs }) => nowMs - atMs < MAX_SAMPLE_AGE_MS);
    if (latencies.total === 0) return;
    this.#ticks.push({ atMs: nowMs, latencies });
    if (this.#pending.push(latencies) < TICKS_PER_SAMPLE) return;
    const recent = this.#samples.filter(({ atMs }) => nowMs - atMs < MAX_SAMPLE_AGE_MS);
    this.#samples = [...recent, { atMs: nowMs, p99Ms: LatencyHistogram.p99Ms(this.#pending) }].slice(-MAX_SAMPLES);
    this.#pending = [];
    // The upper quartile: a typical short sample understates the long-term p99, and the worst one is an outlier.
    const descending = this.#samples.map(({ p99Ms }) => p99Ms).sort((a, b) => b - a);
    this.p99Ms = descending[Math.floor(descending.length / 4)]!;
  }
}
