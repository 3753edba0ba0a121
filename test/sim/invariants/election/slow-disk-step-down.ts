/**
 * Checks that a leader with a slow disk steps down. It applies only locally durable entries, so clients would wait for
 * its disk even though a majority has committed.
 */
import type { Replica } from '../../../../src/raft/index.ts';
import { type ClusterState, groupName, type Invariant } from '../invariant.ts';
import { QuorumLatency } from './quorum-latency.ts';

/** Two election timeouts of 1 s on a slow clock: one to finish the previous measurement, one for the current one. */
const LIMIT_MS = 2_600;

interface Mark {
  /** The commit index at `sinceMs`. */
  readonly commit: number;
  readonly term: number;
  readonly sinceMs: number;
}

export class SlowDiskStepDown implements Invariant {
  readonly name = 'slow-disk step-down';
  readonly #isPaused: (node: string) => boolean;
  readonly #marks = new WeakMap<Replica, Mark>();
  readonly #latency = new QuorumLatency();

  constructor(isPaused: (node: string) => boolean) {
    this.#isPaused = isPaused;
  }

  /** Checks unchanged replicas too, since the violation is a lack of progress. */
  check({ nowMs, replicas }: ClusterState): string | null {
    for (const { node, group, replica } of replicas) {
      // Not `role`, which a stopped replica keeps while its node waits for the disk.
      if (!replica.isLeader || this.#isPaused(node)) {
        this.#marks.delete(replica);
        continue;
      }
      const { commit, stableIndex, term } = replica.status();
      const mark = this.#marks.get(replica);
      const limitMs = LIMIT_MS * this.#latency.slack(replica, nowMs);
      if (mark === undefined || mark.term !== term || stableIndex >= mark.commit)
        this.#marks.set(replica, { commit, term, sinceMs: nowMs });
      else if (nowMs - mark.sinceMs > limitMs)
        return (
          `${node} leads ${groupName(group)} but has not synced entry ${mark.commit}, ` +
          `committed ${nowMs - mark.sinceMs} ms ago`
        );
    }
    return null;
  }
}
