/**
 * A node whose own map names it as a member under a later replica's id gives up the one that it has, as soon as it can ask the
 * controller (F24). If it does not, the change is given up in the end, and by the calm nothing shows that it could have been done.
 */
import type { Replica } from '../../../../src/raft/index.js';
import { groupOf, type ShardMap } from '../../../../src/shardctrl/index.js';
import { type ClusterState, type Invariant, nameOf, type ReplicaView } from '../invariant.js';

/** Several questions to the controller, of which some may be lost. */
const LIMIT_MS = 15_000;

export interface OutdatedReplicasOptions {
  readonly mapOf: (node: string) => ShardMap | null;
  readonly reaches: (from: string, to: string) => boolean;
  /** It has left the cluster for good: nobody answers it, its map stays the last that it had, and its files stay as they are. */
  readonly isGone: (node: string) => boolean;
}

export class OutdatedReplicas implements Invariant {
  readonly name = 'outdated replicas make room';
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
        return `${node} keeps replica ${replica.id} of ${nameOf(group)}, and has known for ${LIMIT_MS} ms that it is to have another`;
    }
    return null;
  }

  #isOutdated({ node, group, replica }: ReplicaView): boolean {
    const map = this.#options.mapOf(node);
    const joining = map === null ? [] : (groupOf(map, group)?.joining ?? []);
    return joining.some((member) => member.node === node && member.replica > replica.id);
  }
}
