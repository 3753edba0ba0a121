/**
 * Checks that a leader that cannot reach a quorum steps down (CheckQuorum, Raft dissertation, section 6.2). Otherwise
 * clients wait in vain, and a partial partition can block a new election.
 */
import type { Replica } from '../../../../src/raft/index.js';
import { type ClusterState, type Invariant, nameOf, type ReplicaView } from '../invariant.js';

/** Two election timeouts of 1 s on a slow clock, plus messages in flight. */
const LIMIT_MS = 3_500;

export interface LeadersStepDownOptions {
  /** True if `to` is running and receives messages from `from`. */
  readonly reaches: (from: string, to: string) => boolean;
  readonly asleep: (node: string) => boolean;
  /** When the node last resumed. A pause may fall entirely between two checks. */
  readonly awakeSinceMs: (node: string) => number;
  /** Maximum delay of a reordered or duplicated response, which the leader counts as contact. */
  readonly lateMs: () => number;
}

export class LeadersStepDown implements Invariant {
  readonly name = 'check quorum';
  readonly #options: LeadersStepDownOptions;
  /** When each leader lost its quorum. */
  readonly #alone = new WeakMap<Replica, number>();

  constructor(options: LeadersStepDownOptions) {
    this.#options = options;
  }

  check(state: ClusterState): string | null {
    for (const view of state.replicas) {
      if (view.replica.role !== 'leader' || view.replica.damage !== null || this.#heard(view)) {
        this.#alone.delete(view.replica);
        continue;
      }
      const aloneMs = this.#alone.get(view.replica) ?? state.nowMs;
      const sinceMs = Math.max(aloneMs, this.#options.awakeSinceMs(view.node));
      this.#alone.set(view.replica, sinceMs);
      const limitMs = LIMIT_MS + this.#options.lateMs();
      if (state.nowMs - sinceMs > limitMs)
        return `${view.node} has led ${nameOf(view.group)} for ${limitMs} ms without reaching a majority`;
    }
    return null;
  }

  #heard({ node, replica }: ReplicaView): boolean {
    const { reaches, asleep } = this.#options;
    if (asleep(node)) return true;
    const { voters, outgoing } = replica.conf;
    return [voters, outgoing].every((half) => {
      const near = half.filter(
        (member) => member.node === node || (reaches(node, member.node) && reaches(member.node, node)),
      );
      return half.length === 0 || near.length > half.length / 2;
    });
  }
}
