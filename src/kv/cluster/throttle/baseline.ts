/** Estimates the clients' p99 at rest from intervals without background work. */
import { LatencyHistogram } from './latency-histogram.js';

const MIN_LATENCY_MS = 1 / 8;
const MAX_LATENCY_MS = 8_192;
/** The number of ticks without background work that one probe yields. */
const TICKS_PER_SAMPLE = 3;
/** The samples of one minute without background work. */
const MAX_SAMPLES = 80;
const MAX_SAMPLE_AGE_MS = 600_000;
const RECENT_SAMPLES = 8;
/** Covers four probes. */
const RECENT_MS = 35_000;
/** A sample whose median exceeds the recent one by this factor was taken under another load. */
const OTHER_LOAD_FACTOR = 1.5;
/** Bounds the effect of a single long stall on a short history. */
const MAX_STALL_FACTOR = 2;
/** Recent samples count at most this many times as slow as the calm samples with as many requests. */
const MAX_DISTURBANCE_FACTOR = 3;

/** The latency that `share` of the requests exceed, rounded down. */
const tailMs = (latencies: LatencyHistogram, share: number): number =>
  Math.min(Math.max(latencies.tail(share).lowerMs, MIN_LATENCY_MS), MAX_LATENCY_MS);

interface Sample {
  readonly atMs: number;
  readonly histogram: LatencyHistogram;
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
    const histogram = LatencyHistogram.sum(this.#pending.splice(0));
    const [medianMs, p99Ms] = [tailMs(histogram, 0.5), tailMs(histogram, 0.01)];
    const kept = this.#samples.filter(({ atMs }) => nowMs - atMs < MAX_SAMPLE_AGE_MS);
    this.#samples = [...kept, { atMs: nowMs, histogram, medianMs, p99Ms }].slice(-MAX_SAMPLES);
    const recent = this.#samples.filter(({ atMs }) => nowMs - atMs < RECENT_MS).slice(-RECENT_SAMPLES);
    // The upper quartile: a typical short sample understates the long-term p99, and the worst one is an outlier.
    const recentMs = tailOf(
      recent.map((sample) => sample.p99Ms),
      1 / 4,
    );
    // A job often follows a disturbance, such as the start of a node or an election. If those seconds counted as rest,
    // the job would be allowed to keep the clients that slow. Another number of requests does explain another latency.
    const asBusy = this.#samples.filter(
      ({ histogram: { total } }) => Math.max(total / histogram.total, histogram.total / total) <= OTHER_LOAD_FACTOR,
    );
    const calmMs = tailOf(
      asBusy.map((sample) => sample.p99Ms),
      3 / 4,
    );
    const typicalMs = Math.min(recentMs, MAX_DISTURBANCE_FACTOR * calmMs);
    // The quartile misses stalls that occur in only a few seconds of a minute, which set the p99 on many machines.
    // So also compute the p99 over all samples that were taken under a comparable load.
    const limitMs =
      OTHER_LOAD_FACTOR *
      tailOf(
        recent.map((sample) => sample.medianMs),
        1 / 2,
      );
    const comparable = this.#samples.flatMap((sample) => (sample.medianMs <= limitMs ? sample.histogram : []));
    const overallMs = tailMs(LatencyHistogram.sum(comparable), 0.01);
    this.p99Ms = Math.min(Math.max(typicalMs, overallMs), MAX_STALL_FACTOR * typicalMs);
  }
}
