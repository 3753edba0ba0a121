/**
 * Checks that a leader that cannot reach a quorum steps down (CheckQuorum, Raft dissertation, section 6.2). Otherwise
 * clients wait in vain, and a partial partition can block a new election.
 */
import type { Replica } from '../../../../src/raft/index.ts';
import { type ClusterState, groupName, type Invariant, type ReplicaView } from '../invariant.ts';

/** Two election timeouts of 1 s on a slow clock, plus messages in flight. */
const LIMIT_MS = 3_500;

export interface CheckQuorumOptions {
  /** True if `to` has run since `sinceMs` and receives messages from `from`. */
  readonly reaches: (from: string, to: string, sinceMs: number) => boolean;
  readonly isPaused: (node: string) => boolean;
  /** When the node last resumed. A pause may fall entirely between two checks. */
  readonly awakeSinceMs: (node: string) => number;
  /** Maximum delay of a reordered or duplicated response, which the leader counts as contact. */
  readonly lateMs: () => number;
}

export class CheckQuorum implements Invariant {
  readonly name = 'check quorum';
  readonly #options: CheckQuorumOptions;
  /** When each leader lost its quorum. */
  readonly #quorumLostMs = new WeakMap<Replica, number>();
  /** The time of the previous check. A follower with a slow CPU may be paused at every check, and respond in between. */
  #checkedMs = 0;

  constructor(options: CheckQuorumOptions) {
    this.#options = options;
  }

  check(state: ClusterState): string | null {
    for (const view of state.replicas) {
      if (view.replica.role !== 'leader' || view.replica.failure !== null || this.#hasQuorum(view)) {
        this.#quorumLostMs.delete(view.replica);
        continue;
      }
      const lostMs = this.#quorumLostMs.get(view.replica) ?? state.nowMs;
      const sinceMs = Math.max(lostMs, this.#options.awakeSinceMs(view.node));
      this.#quorumLostMs.set(view.replica, sinceMs);
      const limitMs = LIMIT_MS + this.#options.lateMs();
      if (state.nowMs - sinceMs > limitMs)
        return `${view.node} has led ${groupName(view.group)} for ${limitMs} ms without reaching a majority`;
    }
    this.#checkedMs = state.nowMs;
    return null;
  }

  #hasQuorum({ node, replica }: ReplicaView): boolean {
    if (this.#options.isPaused(node)) return true;
    const reaches = (from: string, to: string): boolean => this.#options.reaches(from, to, this.#checkedMs);
    const { voters, outgoing } = replica.conf;
    return [voters, outgoing].every((half) => {
      const reachable = half.filter(
        (member) => member.node === node || (reaches(node, member.node) && reaches(member.node, node)),
      );
      return half.length === 0 || reachable.length > half.length / 2;
    });
  }
}
