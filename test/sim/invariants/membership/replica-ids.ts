/** Checks that a replica id always refers to the same node and never rejoins a group after its removal. */
import type { NodeId, Replica, ReplicaId } from '../../../../src/raft/index.ts';
import { type ClusterState, groupName, hasUsableState, type Invariant } from '../invariant.ts';

interface Group {
  readonly nodes: Map<ReplicaId, NodeId>;
  /** The configuration index at which each id was removed. */
  readonly left: Map<ReplicaId, number>;
  /** Index of the newest committed configuration seen. */
  newest: number;
  members: ReadonlySet<ReplicaId>;
}

export class ReplicaIds implements Invariant {
  readonly name = 'replica ids are not reused';
  readonly #groups = new Map<number, Group>();
  /** Index of the last committed configuration checked on each replica. */
  readonly #seen = new WeakMap<Replica, number>();

  check(state: ClusterState): string | null {
    for (const { node, group, replica } of state.changed) {
      if (this.#seen.get(replica) === replica.confIndex || !hasUsableState(replica)) continue;
      if (replica.confIndex <= replica.commit) this.#seen.set(replica, replica.confIndex);
      const known = this.#groups.get(group) ?? { nodes: new Map(), left: new Map(), newest: -1, members: new Set() };
      this.#groups.set(group, known);
      const members = replica.members;
      for (const member of members) {
        const before = known.nodes.get(member.id);
        if (before !== undefined && before !== member.node)
          return (
            `replica ${member.id} of ${groupName(group)} is on ` +
            `${member.node} according to ${node}, it was on ${before}`
          );
        known.nodes.set(member.id, member.node);
      }
      if (replica.confIndex > replica.commit || replica.confIndex <= known.newest) continue;
      const ids = new Set(members.map(({ id }) => id));
      for (const id of known.members) if (!ids.has(id)) known.left.set(id, replica.confIndex);
      const back = [...ids].find((id) => known.left.has(id));
      if (back !== undefined) return `replica ${back} of ${groupName(group)} had left by entry ${known.left.get(back)}`;
      known.newest = replica.confIndex;
      known.members = ids;
    }
    return null;
  }
}
