/**
 * Estimates a group's recent commit latency. A leader may wait twice that long for its own disk before stepping down,
 * since a new leader is no help if all disks are slow.
 */
import type { Replica } from '../../../../src/raft/index.ts';

const ELECTION_TIMEOUT_MS = 1_000;
const DECAY = 0.8;

interface Measurement {
  readonly term: number;
  /** The index being timed. */
  readonly last: number;
  readonly sinceMs: number;
  /** Decaying maximum of earlier latencies, which vary by a factor of two with the timing of syncs. */
  readonly tookMs: number;
}

export class QuorumLatency {
  readonly #measurements = new WeakMap<Replica, Measurement>();

  /** Returns the factor (at least 1) by which to extend the step-down limit. Must be called on every check. */
  slack(replica: Replica, nowMs: number): number {
    const { commit, lastIndex, term } = replica.status();
    let measurement = this.#measurements.get(replica);
    if (measurement === undefined || measurement.term !== term || commit >= measurement.last) {
      const tookMs = measurement?.term === term ? Math.max(nowMs - measurement.sinceMs, DECAY * measurement.tookMs) : 0;
      measurement = { term, last: lastIndex, sinceMs: nowMs, tookMs };
      this.#measurements.set(replica, measurement);
    }
    return Math.max(1, (2 * measurement.tookMs) / ELECTION_TIMEOUT_MS);
  }
}
