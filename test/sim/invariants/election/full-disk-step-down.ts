/**
 * Checks that a leader that rejects writes because of a full disk steps down if a majority has space, even if it has no
 * write pending. Otherwise the shard would keep rejecting writes that it could accept.
 */
import type { Replica } from '../../../../src/raft/index.ts';
import { type ClusterState, groupName, type Invariant, type ReplicaView } from '../invariant.ts';
import { QuorumLatency } from './quorum-latency.ts';

/** Detection takes two election timeouts of 1 s, possibly on a slow clock. */
const LIMIT_MS = 3_500;

export interface FullDiskStepDownOptions {
  readonly full: (node: string) => boolean;
  /** True if `to` is running and receives messages from `from`. */
  readonly reaches: (from: string, to: string) => boolean;
  readonly isPaused: (node: string) => boolean;
}

export class FullDiskStepDown implements Invariant {
  readonly name = 'full-disk step-down';
  readonly #options: FullDiskStepDownOptions;
  /** The term of each replica's last disk-full rejection. */
  readonly #rejectedInTerm = new WeakMap<Replica, number>();
  /**
   * Its last index at that time, if fully synced. It must append another entry to find out whether followers commit.
   */
  readonly #idleAt = new WeakMap<Replica, number>();
  readonly #since = new WeakMap<Replica, { readonly term: number; readonly sinceMs: number }>();
  readonly #latency = new QuorumLatency();

  constructor(options: FullDiskStepDownOptions) {
    this.#options = options;
  }

  /** Called when the replica rejects a proposal because its disk is full. */
  onRejected(replica: Replica): void {
    const { term, stableIndex, lastIndex, transferTo } = replica.status();
    this.#rejectedInTerm.set(replica, term);
    if (stableIndex === lastIndex && transferTo === 0) this.#idleAt.set(replica, lastIndex);
    else this.#idleAt.delete(replica);
  }

  check({ nowMs, replicas }: ClusterState): string | null {
    for (const view of replicas) {
      const { node, group, replica } = view;
      if (
        replica.isLeader &&
        this.#rejectedInTerm.get(replica) === replica.term &&
        this.#idleAt.get(replica) === replica.lastIndex
      )
        return `${node} rejects writes to ${groupName(group)} without probing whether its followers have space`;
      // If the disk fills again, only a new rejection restarts the check.
      if (!this.#options.full(node)) this.#rejectedInTerm.delete(replica);
      const known = this.#since.get(replica);
      const slack = replica.role === 'leader' ? this.#latency.slack(replica, nowMs) : 1;
      if (!this.#shouldLeave(view, replicas)) this.#since.delete(replica);
      else if (known?.term !== replica.term) this.#since.set(replica, { term: replica.term, sinceMs: nowMs });
      else if (nowMs - known.sinceMs > LIMIT_MS * slack)
        return (
          `${node} has led ${groupName(group)} for ` +
          `${nowMs - known.sinceMs} ms with a full disk; a majority has space`
        );
    }
    return null;
  }

  #shouldLeave({ node, group, replica }: ReplicaView, replicas: readonly ReplicaView[]): boolean {
    const { isPaused, full, reaches } = this.#options;
    if (replica.role !== 'leader' || this.#rejectedInTerm.get(replica) !== replica.term) return false;
    if (replica.failure !== null || isPaused(node) || !full(node)) return false;
    const { voters, outgoing } = replica.conf;
    // A follower with a stalled disk does not count, since it has not synced the probe entry.
    const able = replicas.filter(
      (other) =>
        other.group === group &&
        other.node !== node &&
        voters.some(({ id }) => id === other.replica.id) &&
        other.replica.failure === null &&
        other.replica.status().stableIndex >= replica.lastIndex &&
        !full(other.node) &&
        reaches(node, other.node) &&
        reaches(other.node, node),
    );
    return outgoing.length === 0 && able.length > voters.length / 2;
  }
}
