/** Checks that a group has at most one leader per term (Raft dissertation, figure 3.2). */
import { type ClusterState, groupName, type Invariant } from '../invariant.ts';

export class ElectionSafety implements Invariant {
  readonly name = 'election safety';
  /** By group and term. */
  readonly #leaders = new Map<number, Map<number, string>>();

  check(state: ClusterState): string | null {
    for (const { node, group, replica } of state.changed) {
      if (replica.role !== 'leader') continue;
      const terms = this.#leaders.get(group) ?? new Map<number, string>();
      this.#leaders.set(group, terms);
      const known = terms.get(replica.term);
      if (known === undefined) terms.set(replica.term, node);
      else if (known !== node) return `${groupName(group)} term ${replica.term} has two leaders: ${known} and ${node}`;
    }
    return null;
  }
}
