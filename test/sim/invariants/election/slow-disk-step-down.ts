/**
 * A leader whose own disk has become slow gives way (F37): it answers only from what is durable with it, so that clients would wait
 * for this disk although a majority has committed without it.
 */
import type { Replica } from '../../../../src/raft/index.js';
import { type ClusterState, type Invariant, nameOf } from '../invariant.js';
import { QuorumPace } from './quorum-latency.js';

/**
 * Two election timeouts of 1 s, by clocks that may be slow: one until what is durable has caught up with what was committed before,
 * one for what is committed now.
 */
const LIMIT_MS = 2_600;

interface Mark {
  /** Was committed then. */
  readonly commit: number;
  readonly term: number;
  readonly sinceMs: number;
}

export class SlowLeaders implements Invariant {
  readonly name = 'leaders with a slow disk give way';
  /** It does nothing now. */
  readonly #asleep: (node: string) => boolean;
  readonly #marks = new WeakMap<Replica, Mark>();
  readonly #pace = new QuorumPace();

  constructor(asleep: (node: string) => boolean) {
    this.#asleep = asleep;
  }

  /** Of all leaders: what is wrong here is that nothing moves. */
  check({ nowMs, replicas }: ClusterState): string | null {
    for (const { node, group, replica } of replicas) {
      // Not by role: one that has stopped keeps its last while its node waits for the disk, but nobody waits for it any more.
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
        return `${node} leads ${nameOf(group)}, whose entry ${mark.commit} was committed ${nowMs - mark.sinceMs} ms ago and is not durable there yet`;
    }
    return null;
  }
}
