/**
 * A leader that has refused somebody because its disk is full gives way where a majority has room without it, also where nothing of its group
 * waits for that disk (F36): else the shard goes on refusing what they could take.
 */
import type { Replica } from '../../../../src/raft/index.js';
import { type ClusterState, type Invariant, nameOf, type ReplicaView } from '../invariant.js';
import { QuorumPace } from './quorum-latency.js';

/** To find out that the others commit what this disk does not hold takes two election timeouts of 1 s, by clocks that may be slow. */
const LIMIT_MS = 3_500;

export interface FullLeadersOptions {
  readonly full: (node: string) => boolean;
  /** What `from` sends gets to `to`, which is awake, and is answered there. */
  readonly reaches: (from: string, to: string) => boolean;
  readonly asleep: (node: string) => boolean;
}

export class FullLeaders implements Invariant {
  readonly name = 'leaders with a full disk give way';
  readonly #options: FullLeadersOptions;
  /** The term in which it last refused anything for that reason. */
  readonly #refused = new WeakMap<Replica, number>();
  /** Where its log ended then, if nothing of it waited for the disk: only a further entry can show that others do better. */
  readonly #idleAt = new WeakMap<Replica, number>();
  readonly #since = new WeakMap<Replica, { readonly term: number; readonly sinceMs: number }>();
  readonly #pace = new QuorumPace();

  constructor(options: FullLeadersOptions) {
    this.#options = options;
  }

  /** It has refused a proposal because its disk is full. */
  refused(replica: Replica): void {
    const { term, stableIndex, lastIndex, transferTo } = replica.status();
    this.#refused.set(replica, term);
    if (stableIndex === lastIndex && transferTo === 0) this.#idleAt.set(replica, lastIndex);
    else this.#idleAt.delete(replica);
  }

  check({ nowMs, replicas }: ClusterState): string | null {
    for (const view of replicas) {
      const { node, group, replica } = view;
      if (
        replica.isLeader &&
        this.#refused.get(replica) === replica.term &&
        this.#idleAt.get(replica) === replica.lastIndex
      )
        return `${node} refuses writes to ${nameOf(group)}, and does not find out whether others have room`;
      // Where the disk is full anew, it takes somebody new to ask.
      if (!this.#options.full(node)) this.#refused.delete(replica);
      const known = this.#since.get(replica);
      const slack = replica.role === 'leader' ? this.#pace.slack(replica, nowMs) : 1;
      if (!this.#shouldLeave(view, replicas)) this.#since.delete(replica);
      else if (known?.term !== replica.term) this.#since.set(replica, { term: replica.term, sinceMs: nowMs });
      else if (nowMs - known.sinceMs > LIMIT_MS * slack)
        return `${node} has led ${nameOf(group)} for ${nowMs - known.sinceMs} ms with a full disk, and a majority has room`;
    }
    return null;
  }

  #shouldLeave({ node, group, replica }: ReplicaView, replicas: readonly ReplicaView[]): boolean {
    const { asleep, full, reaches } = this.#options;
    if (replica.role !== 'leader' || this.#refused.get(replica) !== replica.term) return false;
    if (replica.damage !== null || asleep(node) || !full(node)) return false;
    const { voters, outgoing } = replica.conf;
    // One whose disk has stalled lacks what the leader has sent to find out.
    const able = replicas.filter(
      (other) =>
        other.group === group &&
        other.node !== node &&
        voters.some(({ id }) => id === other.replica.id) &&
        other.replica.damage === null &&
        other.replica.status().stableIndex >= replica.lastIndex &&
        !full(other.node) &&
        reaches(node, other.node) &&
        reaches(other.node, node),
    );
    return outgoing.length === 0 && able.length > voters.length / 2;
  }
}
