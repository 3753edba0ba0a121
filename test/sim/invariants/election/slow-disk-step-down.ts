/**
 * Checks that a leader with a slow disk steps down. It applies only locally durable entries, so clients would wait for
 * its disk even though a majority has committed.
 */
import type { Replica } from '../../../../src/raft/index.js';
import { type ClusterState, type Invariant, nameOf } from '../invariant.js';
import { QuorumPace } from './quorum-latency.js';

/** Two election timeouts of 1 s on a slow clock: one to finish the previous measurement, one for the current one. */
const LIMIT_MS = 2_600;

interface Mark {
  /** The commit index at `sinceMs`. */
  readonly commit: number;
  readonly term: number;
  readonly sinceMs: number;
}

export class SlowLeaders implements Invariant {
  readonly name = 'slow-disk step-down';
  readonly #asleep: (node: string) => boolean;
  readonly #marks = new WeakMap<Replica, Mark>();
  readonly #pace = new QuorumPace();

  constructor(asleep: (node: string) => boolean) {
    this.#asleep = asleep;
  }

  /** Checks unchanged replicas too, since the violation is a lack of progress. */
  check({ nowMs, replicas }: ClusterState): string | null {
    for (const { node, group, replica } of replicas) {
      // Not `role`, which a stopped replica keeps while its node waits for the disk.
      if (!replica.isLeader || this.#asleep(node)) {
        this.#marks.delete(replica);
        continue;
      }
      const { commit, stableIndex, term } = replica.status();
      const mark = this.#marks.get(replica);
      const limitMs = LIMIT_MS * this.#pace.slack(replica, nowMs);
      if (mark === undefined || mark.term !== term || stableIndex >= mark.commit)
        this.#marks.set(replica, { commit, term, sinceMs: nowMs });
      else if (nowMs - mark.sinceMs > limitMs)
        return `${node} leads ${nameOf(group)} but has not synced entry ${mark.commit}, committed ${nowMs - mark.sinceMs} ms ago`;
    }
    return null;
  }
}
