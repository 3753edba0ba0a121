/**
 * Checks that a follower holds all entries up to its leader's match index, since commits rely on that. A rolled-back
 * follower is exempt only until a heartbeat carries a commit index beyond its log, which must expose the rollback.
 */
import type { Replica } from '../../../../src/raft/index.ts';
import { type ClusterState, groupName, type Invariant, type ReplicaView } from '../invariant.ts';

/** Checks with recent leader contact after which a rollback must have been detected. */
const MAX_CHECKS = 8;
const RECENT_CONTACT_MS = 150;

export interface MatchIndexHeldOptions {
  /** True if the node's disk was rolled back. */
  readonly isRolledBack: (node: string) => boolean;
  /** True if the node's disk is corrupt or wiped. */
  readonly lost: (node: string) => boolean;
}

export class MatchIndexHeld implements Invariant {
  readonly name = 'match index is held';
  readonly #options: MatchIndexHeldOptions;
  /** By follower: the number of checks that found it behind its match index. */
  readonly #checks = new WeakMap<Replica, number>();

  constructor(options: MatchIndexHeldOptions) {
    this.#options = options;
  }

  check(state: ClusterState): string | null {
    for (const leader of state.replicas) {
      if (leader.replica.role !== 'leader' || leader.replica.failure !== null) continue;
      for (const { id, match } of leader.replica.status().progress) {
        const node = leader.replica.nodeOf(id);
        const follower = state.replicas.find((view) => view.group === leader.group && view.node === node);
        if (follower === undefined || !this.#lostEntries(leader, follower, match)) continue;
        return (
          `${leader.node} has match ${match} for ${groupName(leader.group)} on ${node}, ` +
          `whose log ends at ${follower.replica.lastIndex}`
        );
      }
    }
    return null;
  }

  #lostEntries(leader: ReplicaView, { node, replica }: ReplicaView, match: number): boolean {
    const { failure, lastIndex, term } = replica;
    if (failure !== null || term !== leader.replica.term || match <= lastIndex || this.#options.lost(node))
      return false;
    if (!this.#options.isRolledBack(node)) return true;
    // The follower can only notice once it receives a commit index beyond its log.
    if (leader.replica.commit <= lastIndex || replica.leaderAgeMs() > RECENT_CONTACT_MS) return false;
    const checks = (this.#checks.get(replica) ?? 0) + 1;
    this.#checks.set(replica, checks);
    return checks >= MAX_CHECKS;
  }
}
