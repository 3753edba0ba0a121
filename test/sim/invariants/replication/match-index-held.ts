/**
 * Checks that a follower holds all entries up to its leader's match index, since commits rely on that. A rolled-back
 * follower is exempt only until a heartbeat carries a commit index beyond its log, which must expose the rollback.
 */
import type { Replica } from '../../../../src/raft/index.js';
import { type ClusterState, type Invariant, nameOf, type ReplicaView } from '../invariant.js';

/** Checks with recent leader contact after which a rollback must have been detected. */
const LOOKS = 8;
const HEARD_MS = 150;

export interface ConfirmedIsHeldOptions {
  /** True if the node's disk was rolled back. */
  readonly forgetful: (node: string) => boolean;
  /** True if the node's disk is corrupt or wiped. */
  readonly lost: (node: string) => boolean;
}

export class ConfirmedIsHeld implements Invariant {
  readonly name = 'match index is held';
  readonly #options: ConfirmedIsHeldOptions;
  /** By follower: the number of checks that found it behind its match index. */
  readonly #looks = new WeakMap<Replica, number>();

  constructor(options: ConfirmedIsHeldOptions) {
    this.#options = options;
  }

  check(state: ClusterState): string | null {
    for (const leader of state.replicas) {
      if (leader.replica.role !== 'leader' || leader.replica.damage !== null) continue;
      for (const { id, match } of leader.replica.status().progress) {
        const node = leader.replica.nodeOf(id);
        const follower = state.replicas.find((view) => view.group === leader.group && view.node === node);
        if (follower === undefined || !this.#forgot(leader, follower, match)) continue;
        return `${leader.node} has match ${match} for ${nameOf(leader.group)} on ${node}, whose log ends at ${follower.replica.lastIndex}`;
      }
    }
    return null;
  }

  #forgot(leader: ReplicaView, { node, replica }: ReplicaView, match: number): boolean {
    const { damage, lastIndex, term } = replica;
    if (damage !== null || term !== leader.replica.term || match <= lastIndex || this.#options.lost(node)) return false;
    if (!this.#options.forgetful(node)) return true;
    // The follower can only notice once it receives a commit index beyond its log.
    if (leader.replica.commit <= lastIndex || replica.leaderAgeMs() > HEARD_MS) return false;
    const looks = (this.#looks.get(replica) ?? 0) + 1;
    this.#looks.set(replica, looks);
    return looks >= LOOKS;
  }
}
