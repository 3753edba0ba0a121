/**
 * Checks that a node with a full disk deletes a voter only after its group has committed the removal. Until then the
 * group counts on the entries that the voter has acknowledged.
 */
import type { ConfState, ReplicaHost } from '../../../../src/raft/index.ts';
import { type ClusterState, groupName, hasUsableState, type Invariant, type ReplicaView } from '../invariant.ts';

interface RemovedBeforeDeletedOptions {
  readonly isFull: (node: string) => boolean;
  /** Undefined while the node is down. */
  readonly hostOf: (node: string) => ReplicaHost | undefined;
  readonly isRetired: (group: number) => boolean;
}

const hasVoter = ({ voters, outgoing }: ConfState, id: number): boolean =>
  [...voters, ...outgoing].some((voter) => voter.id === id);

export class RemovedBeforeDeleted implements Invariant {
  readonly name = 'removal before deletion';
  readonly #options: RemovedBeforeDeletedOptions;
  /** By group, the configuration at the highest index that any replica has applied. */
  readonly #newest = new Map<number, { readonly applied: number; readonly conf: ConfState }>();
  #onFullDisks: readonly (ReplicaView & { readonly host: ReplicaHost | undefined })[] = [];

  constructor(options: RemovedBeforeDeletedOptions) {
    this.#options = options;
  }

  check({ replicas }: ClusterState): string | null {
    const { isFull, hostOf, isRetired } = this.#options;
    for (const { group, replica } of replicas) {
      const { applied, conf } = replica;
      if (hasUsableState(replica) && applied > (this.#newest.get(group)?.applied ?? 0))
        this.#newest.set(group, { applied, conf });
    }
    const deleted = this.#onFullDisks.find(({ node, group, replica, host }) => {
      const conf = this.#newest.get(group)?.conf;
      const isGone = host !== undefined && host === hostOf(node) && host.get(group) === undefined;
      return isGone && conf !== undefined && hasVoter(conf, replica.id) && !isRetired(group);
    });
    this.#onFullDisks = replicas
      .filter(({ node, replica }) => isFull(node) && hasVoter(replica.conf, replica.id))
      .map((view) => ({ ...view, host: hostOf(view.node) }));
    if (deleted === undefined) return null;
    return `${deleted.node} deleted replica ${deleted.replica.id}, which is still a voter of ${groupName(deleted.group)}`;
  }
}
