/** Checks that a readmitted node hosts no replica under an id that an earlier incarnation of it has used. */
import { incarnationOf } from '../../../../src/shardctrl/index.ts';
import { newestMap } from '../../cluster/newest-map.ts';
import type { SimNode } from '../../cluster/sim-node.ts';
import { type ClusterState, groupName, type Invariant } from '../invariant.ts';

export class FreshReplicaIds implements Invariant {
  readonly name = 'a new incarnation uses fresh replica ids';
  readonly #nodes: () => readonly SimNode[];
  /** The first incarnation to host each group and replica id. */
  readonly #owners = new Map<string, string>();
  #checked: ClusterState['replicas'] = [];
  #epoch = 0;

  constructor(nodes: () => readonly SimNode[]) {
    this.#nodes = nodes;
  }

  check({ replicas }: ClusterState): string | null {
    const nodes = this.#nodes();
    const map = nodes.some(({ wasWiped }) => wasWiped) ? newestMap(nodes) : null;
    const epoch = map?.epoch ?? 0;
    if (replicas === this.#checked && epoch === this.#epoch) return null;
    [this.#checked, this.#epoch] = [replicas, epoch];
    for (const { node, group, replica } of replicas) {
      const { incarnation } = nodes.find(({ id }) => id === node)!;
      const name = `replica ${replica.id} of ${groupName(group)}`;
      const owner = this.#owners.get(name) ?? incarnation;
      this.#owners.set(name, owner);
      if (owner !== incarnation && incarnationOf(map, node) === incarnation)
        return `${incarnation} is admitted and hosts ${name}, which belonged to ${owner}`;
    }
    return null;
  }
}
