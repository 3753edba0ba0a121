/** Estimates the clients' p99 at rest from intervals without background work. */

const BUCKETS_PER_DOUBLING = 8;
const MIN_LATENCY_MS = 1 / 8;
/** Up to 8 s. */
const BUCKETS = 16 * BUCKETS_PER_DOUBLING + 1;
/** As many as one probe yields. */
const TICKS_PER_SAMPLE = 3;
/** A minute at rest. */
const MAX_SAMPLES = 80;
const MAX_SAMPLE_AGE_MS = 600_000;
const RECENT_SAMPLES = 8;
/** Covers four probes. */
const RECENT_MS = 35_000;
/** A sample whose median exceeds the recent one by this factor was taken under another load. */
const OTHER_LOAD_FACTOR = 1.5;
/** Bounds the effect of a single long stall on a short history. */
const MAX_STALL_FACTOR = 2;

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

  /** The latency that `share` of the requests exceed. */
  static tailMs(histograms: readonly LatencyHistogram[], share: number): number {
    let allowed = histograms.reduce((sum, { total }) => sum + total, 0) * share;
    let bucket = BUCKETS - 1;
    for (; bucket > 0; bucket--) {
      for (const histogram of histograms) allowed -= histogram.#counts[bucket]!;
      if (allowed < 0) break;
    }
    return MIN_LATENCY_MS * 2 ** (bucket / BUCKETS_PER_DOUBLING);
  }
}

interface Sample {
  readonly atMs: number;
  readonly ticks: readonly LatencyHistogram[];
  readonly medianMs: number;
  readonly p99Ms: number;
}

/** The value that `share` of the values exceed. */
const tailOf = (values: readonly number[], share: number): number =>
  values.toSorted((a, b) => b - a)[Math.floor(values.length * share)]!;

export class Baseline {
  /** Null until clients have been observed at rest. */
  p99Ms: number | null = null;
  #pending: LatencyHistogram[] = [];
  #samples: Sample[] = [];

  /** Adds the latencies of one tick without background work. */
  add(latencies: LatencyHistogram, nowMs: number): void {
    if (latencies.total === 0 || this.#pending.push(latencies) < TICKS_PER_SAMPLE) return;
    const ticks = this.#pending.splice(0);
    const [medianMs, p99Ms] = [LatencyHistogram.tailMs(ticks, 0.5), LatencyHistogram.tailMs(ticks, 0.01)];
    const kept = this.#samples.filter(({ atMs }) => nowMs - atMs < MAX_SAMPLE_AGE_MS);
    this.#samples = [...kept, { atMs: nowMs, ticks, medianMs, p99Ms }].slice(-MAX_SAMPLES);
    const recent = this.#samples.filter(({ atMs }) => nowMs - atMs < RECENT_MS).slice(-RECENT_SAMPLES);
    // The upper quartile: a typical short sample understates the long-term p99, and the worst one is an outlier.
    const typicalMs = tailOf(
      recent.map((sample) => sample.p99Ms),
      1 / 4,
    );
    // On many machines the p99 is set by stalls that occur in only a few seconds of a minute, which that misses.
    const limitMs =
      OTHER_LOAD_FACTOR *
      tailOf(
        recent.map((sample) => sample.medianMs),
        1 / 2,
      );
    const comparable = this.#samples.flatMap((sample) => (sample.medianMs <= limitMs ? sample.ticks : []));
    const overallMs = LatencyHistogram.tailMs(comparable, 0.01);
    this.p99Ms = Math.min(Math.max(typicalMs, overallMs), MAX_STALL_FACTOR * typicalMs);
  }
}
