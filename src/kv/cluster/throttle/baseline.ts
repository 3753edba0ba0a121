/** Estimates the clients' p99 at rest from intervals without background work. */
import { LatencyHistogram } from './latency-histogram.ts';

/** The number of ticks without background work that one probe yields. */
const TICKS_PER_SAMPLE = 3;
/** Below this latency, the network and the client dominate, which a node cannot observe. */
const MIN_P99_MS = 1;

export class Baseline {
  /** Null until clients have been observed at rest. */
  p99Ms: number | null = null;
  readonly #pending: LatencyHistogram[] = [];
  #lastSampleMs = Number.POSITIVE_INFINITY;

  /** Adds the latencies of one tick without background work. */
  add(latencies: LatencyHistogram): void {
    if (latencies.total === 0 || this.#pending.push(latencies) < TICKS_PER_SAMPLE) return;
    const sampleMs = LatencyHistogram.sum(this.#pending.splice(0)).tail(0.01).upperMs;
    // A job often follows an import, an election or the start of a node. If that latency still counted as rest, the job
    // would be allowed to keep the clients that slow. So the estimate falls at once, but takes two samples to rise.
    this.p99Ms = Math.max(MIN_P99_MS, Math.min(sampleMs, this.#lastSampleMs));
    this.#lastSampleMs = sampleMs;
  }
}
