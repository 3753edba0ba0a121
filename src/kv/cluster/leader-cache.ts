/**
 * Where the leader of a group is, as far as this node knows: its own replica knows best, then what others said last.
 */
import type { Clock, GroupId, NodeId, Replica, ReplicaHost } from '../../raft/index.js';

/** So long without a word of it, and a leader is no better known here than elsewhere. */
const STALE_MS = 5_000;
/** What others said counts so long, also where the node that they named has not been heard since. */
const WORD_MS = 3_000;

export interface LeaderCacheOptions {
  readonly self: NodeId;
  readonly clock: Clock;
  readonly host: ReplicaHost;
  /** Nothing has been heard of the node for seconds, nor by others. */
  readonly silent: (node: NodeId) => boolean;
  /** The line to the node is broken, and others reach it. */
  readonly cutOff: (node: NodeId) => boolean;
}

interface Word {
  readonly node: NodeId;
  readonly atMs: number;
}

export class LeaderCache {
  readonly #options: LeaderCacheOptions;
  readonly #words = new Map<GroupId, Word>();

  constructor(options: LeaderCacheOptions) {
    this.#options = options;
  }

  /** Somebody said so, or `node` has just answered as a leader does. */
  hint(group: GroupId, node: NodeId): void {
    // Else an old word would count again as soon as the replica here has lost its leader.
    if (this.#heard(group) === null) this.#words.set(group, { node, atMs: this.#options.clock.monotonicMs() });
  }

  /** `node` turned out not to lead. */
  invalidate(group: GroupId, node: NodeId): void {
    if (this.#words.get(group)?.node === node) this.#words.delete(group);
  }

  leaderOf(group: GroupId): NodeId | null {
    const heard = this.#heard(group);
    if (heard !== null) {
      this.#words.delete(group);
      return heard;
    }
    const { clock, silent } = this.#options;
    const word = this.#words.get(group);
    // A leader that has fallen silent has a successor, of which only those hear who are asked.
    if (word === undefined || (silent(word.node) && clock.monotonicMs() - word.atMs >= WORD_MS)) return null;
    return word.node;
  }

  /** This node's own replica, if it has a sound one. */
  localReplica(group: GroupId): Replica | undefined {
    const replica = this.#options.host.get(group);
    return replica?.damage === null ? replica : undefined;
  }

  /** By the replica here. */
  #heard(group: GroupId): NodeId | null {
    const replica = this.localReplica(group);
    if (replica === undefined) return null;
    if (replica.isLeader) return this.#options.self;
    // One that is no member any more is told of no other leader.
    return replica.leaderAgeMs() <= STALE_MS ? replica.leaderNode : null;
  }

  /**
   * The replica here can have its leader confirm a read, or will soon have one that can: that takes the line between them, for which there
   * is no detour.
   */
  canConfirmRead(replica: Replica): boolean {
    const { leaderNode } = replica;
    return leaderNode === null ? replica.leaderAgeMs() <= STALE_MS : !this.#options.cutOff(leaderNode);
  }

  /** Those of whom something has been heard lately; all where that is nobody. What is sent to others may be lost without a word. */
  reachable(nodes: readonly NodeId[]): readonly NodeId[] {
    const reachable = nodes.filter((node) => !this.#options.silent(node));
    return reachable.length === 0 ? nodes : reachable;
  }

  /** Whom to ask: the leader if it is known, else each member in turn. */
  candidate(group: GroupId, members: readonly NodeId[], attempt: number): NodeId | null {
    const { self, host } = this.#options;
    const leader = this.leaderOf(group);
    if (leader !== null && (leader !== self || host.get(group)?.isLeader === true)) return leader;
    const others = members.filter((node) => node !== self);
    return others.length === 0 ? null : others[attempt % others.length]!;
  }
}
