/** Tracks the leader of each Raft group, from the local replica if possible and otherwise from peers' hints. */
import type { Clock, GroupId, NodeId, Replica, ReplicaHost } from '../../../raft/index.ts';

/** The local replica's view is ignored after this long without contact with its leader. */
const STALE_MS = 5_000;
/** A hint is trusted for this long even if the node it names is unreachable. */
const HINT_GRACE_MS = 3_000;

export interface LeaderCacheOptions {
  readonly self: NodeId;
  readonly clock: Clock;
  readonly host: ReplicaHost;
  /** True if neither this node nor its peers have had contact with the node for several seconds. */
  readonly isUnreachable: (node: NodeId) => boolean;
  /** True if the node can be reached only through the relay. */
  readonly needsRelay: (node: NodeId) => boolean;
  /** 0 if the node's replica of the group has no problem, and higher for worse ones; see node-health.ts. */
  readonly degradation: (node: NodeId, group: GroupId) => number;
}

interface Hint {
  readonly node: NodeId;
  readonly atMs: number;
}

export class LeaderCache {
  readonly #options: LeaderCacheOptions;
  readonly #hints = new Map<GroupId, Hint>();

  constructor(options: LeaderCacheOptions) {
    this.#options = options;
  }

  /** Records that `node` responded as the leader or was named in a redirect. */
  hint(group: GroupId, node: NodeId): void {
    // Ignore hints while the local replica has a leader. They would be outdated by the time it loses that leader.
    if (this.#localView(group) === null) this.#hints.set(group, { node, atMs: this.#options.clock.monotonicMs() });
  }

  /** Drops the hint if it names `node`. */
  invalidate(group: GroupId, node: NodeId): void {
    if (this.#hints.get(group)?.node === node) this.#hints.delete(group);
  }

  /**
   * Drops the hints that name a node without a replica. Call it for each new map. Such a node may be about to leave the
   * cluster, and a write that is forwarded while it disconnects would fail with an unknown outcome.
   */
  dropFormerMembers(replicasOf: (group: GroupId) => readonly NodeId[]): void {
    for (const [group, { node }] of this.#hints) if (!replicasOf(group).includes(node)) this.#hints.delete(group);
  }

  leaderOf(group: GroupId): NodeId | null {
    const local = this.#localView(group);
    if (local !== null) {
      this.#hints.delete(group);
      return local;
    }
    const { clock, isUnreachable } = this.#options;
    const hint = this.#hints.get(group);
    // An unreachable leader has probably been replaced. Returning null makes callers try the other members.
    if (hint === undefined || (isUnreachable(hint.node) && clock.monotonicMs() - hint.atMs >= HINT_GRACE_MS))
      return null;
    return hint.node;
  }

  /** Returns this node's replica of the group, unless it has halted. */
  localReplica(group: GroupId): Replica | undefined {
    const replica = this.#options.host.get(group);
    return replica?.halted === false ? replica : undefined;
  }

  #localView(group: GroupId): NodeId | null {
    const replica = this.localReplica(group);
    if (replica === undefined) return null;
    if (replica.isLeader) return this.#options.self;
    // A replica that has missed its own removal from the group never learns of later leaders.
    return replica.leaderAgeMs() <= STALE_MS ? replica.leaderNode : null;
  }

  /**
   * True if the replica is likely to get a read index from its leader and to reach it soon, now or after an election.
   * That needs a direct link: Raft messages are not relayed.
   */
  canConfirmRead(replica: Replica): boolean {
    const { id, conf, leaderNode, snapshotIncoming } = replica;
    // A replica that is joining would hold the read until it has caught up, and one that is leaving gets no response.
    if (snapshotIncoming || !conf.voters.some((voter) => voter.id === id)) return false;
    const { needsRelay } = this.#options;
    if (leaderNode !== null) return !needsRelay(leaderNode);
    // If the replica has lost only its link to the leader, no election will follow.
    return replica.leaderAgeMs() <= STALE_MS && !conf.voters.some(({ node }) => needsRelay(node));
  }

  /** True if a read should go to the leader first, because the local replica is more degraded than the leader's. */
  prefersLeader(group: GroupId): boolean {
    const { self, degradation, isUnreachable } = this.#options;
    const own = degradation(self, group);
    if (own === 0) return false;
    const leader = this.leaderOf(group);
    return leader !== null && degradation(leader, group) < own && !isUnreachable(leader);
  }

  /** Filters out unreachable nodes, unless that leaves none. */
  reachable(nodes: readonly NodeId[]): readonly NodeId[] {
    const reachable = nodes.filter((node) => !this.#options.isUnreachable(node));
    return reachable.length === 0 ? nodes : reachable;
  }

  /** Returns the leader to call. Null if it is unknown, or if a hint names this node although it does not lead. */
  candidate(group: GroupId): NodeId | null {
    const { self, host } = this.#options;
    const leader = this.leaderOf(group);
    return leader !== self || host.get(group)?.isLeader === true ? leader : null;
  }
}
