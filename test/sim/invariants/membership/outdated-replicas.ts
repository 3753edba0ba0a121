/**
 * Checks that a node removes its old replica once its map lists it under a newer replica id and the controller is
 * reachable. Otherwise the membership change is eventually aborted, which the final checks would not notice.
 */
import type { Replica } from '../../../../src/raft/index.ts';
import { groupOf, type ShardMap } from '../../../../src/shardctrl/index.ts';
import { type ClusterState, groupName, type Invariant, type ReplicaView } from '../invariant.ts';

/** Allows for several lost controller requests. */
const LIMIT_MS = 15_000;

export interface OutdatedReplicasOptions {
  readonly mapOf: (node: string) => ShardMap | null;
  readonly reaches: (from: string, to: string) => boolean;
  /** True if the node was removed from the cluster, so its map and files no longer change. */
  readonly isGone: (node: string) => boolean;
}

export class OutdatedReplicas implements Invariant {
  readonly name = 'outdated replicas are removed';
  readonly #options: OutdatedReplicasOptions;
  readonly #sinceMs = new WeakMap<Replica, number>();

  constructor(options: OutdatedReplicasOptions) {
    this.#options = options;
  }

  check({ nowMs, replicas }: ClusterState): string | null {
    const { reaches, isGone } = this.#options;
    for (const { node, group, replica } of replicas.filter((view) => this.#isOutdated(view) && !isGone(view.node))) {
      const canAsk = replicas.some(
        (other) =>
          other.group === 0 && other.replica.isReadyLeader && reaches(node, other.node) && reaches(other.node, node),
      );
      const sinceMs = canAsk ? (this.#sinceMs.get(replica) ?? nowMs) : nowMs;
      this.#sinceMs.set(replica, sinceMs);
      if (nowMs - sinceMs > LIMIT_MS)
        return `${node} keeps replica ${replica.id} of ${groupName(group)} ${LIMIT_MS} ms after it was superseded`;
    }
    return null;
  }

  #isOutdated({ node, group, replica }: ReplicaView): boolean {
    const map = this.#options.mapOf(node);
    const joining = map === null ? [] : (groupOf(map, group)?.joining ?? []);
    return joining.some((member) => member.node === node && member.replica > replica.id);
  }
}
