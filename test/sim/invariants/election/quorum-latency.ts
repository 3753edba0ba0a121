/**
 * How long the others of a group lately took to commit an entry. A leader may wait for its own disk for twice as long before it calls that
 * slow, or full: where all disks are slow nobody does better (F37).
 */
import type { Replica } from '../../../../src/raft/index.js';

const ELECTION_TIMEOUT_MS = 1_000;
const REMEMBERED = 0.8;

interface Pace {
  readonly term: number;
  /** Was not committed then. */
  readonly last: number;
  readonly sinceMs: number;
  /** Entries before it, the slowest for longest: it depends on when a disk was last synced whether one takes that long or twice. */
  readonly tookMs: number;
}

export class QuorumPace {
  readonly #paces = new WeakMap<Replica, Pace>();

  /** How many times as long as where disks are quick this leader may take to give way. To be asked all along. */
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
