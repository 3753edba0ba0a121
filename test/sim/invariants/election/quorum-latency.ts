/**
 * Estimates a group's recent commit latency. A leader may wait twice that long for its own disk before stepping down,
 * since a new leader is no help if all disks are slow.
 */
import type { Replica } from '../../../../src/raft/index.js';

const ELECTION_TIMEOUT_MS = 1_000;
const REMEMBERED = 0.8;

interface Pace {
  readonly term: number;
  /** The index being timed. */
  readonly last: number;
  readonly sinceMs: number;
  /** Decaying maximum of earlier latencies, which vary by a factor of two with the timing of syncs. */
  readonly tookMs: number;
}

export class QuorumPace {
  readonly #paces = new WeakMap<Replica, Pace>();

  /** Returns the factor (at least 1) by which to extend the step-down limit. Must be called on every check. */
  slack(replica: Replica, nowMs: number): number {
    const { commit, lastIndex, term } = replica.status();
    let pace = this.#paces.get(replica);
    if (pace === undefined || pace.term !== term || commit >= pace.last) {
      const tookMs = pace?.term === term ? Math.max(nowMs - pace.sinceMs, REMEMBERED * pace.tookMs) : 0;
      pace = { term, last: lastIndex, sinceMs: nowMs, tookMs };
      this.#paces.set(replica, pace);
    }
    return Math.max(1, (2 * pace.tookMs) / ELECTION_TIMEOUT_MS);
  }
}
