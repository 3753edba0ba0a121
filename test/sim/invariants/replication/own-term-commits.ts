/**
 * Checks that a leader commits by counting replicas only for entries of its own term (Raft dissertation, section
 * 3.6.2). Actually losing an entry that way takes three more elections (figure 3.7).
 */
import type { Replica } from '../../../../src/raft/index.ts';
import { type ClusterState, groupName, type Invariant } from '../invariant.ts';

export class OwnTermCommits implements Invariant {
  readonly name = 'leaders commit in their own term';
  /** Each leader's state at the previous check. */
  readonly #seen = new WeakMap<Replica, { readonly term: number; readonly commit: number }>();

  check({ changed }: ClusterState): string | null {
    for (const { node, group, replica } of changed) {
      if (replica.role !== 'leader') continue;
      const { term, commit } = replica;
      const before = this.#seen.get(replica);
      this.#seen.set(replica, { term, commit });
      if (before?.term !== term || commit === before.commit) continue;
      const of = replica.termAt(commit);
      if (of !== null && of !== term)
        return (
          `${node} leads ${groupName(group)} in term ${term}, ` +
          `and has committed up to entry ${commit} of term ${of}`
        );
    }
    return null;
  }
}
