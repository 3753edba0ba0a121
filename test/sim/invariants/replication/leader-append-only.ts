/** Checks that a leader never overwrites or removes entries in its log (Raft dissertation, figure 3.2). */
import { index, type Replica } from '../../../../src/raft/index.ts';
import { type ClusterState, groupName, type Invariant } from '../invariant.ts';

interface Seen {
  readonly term: number;
  readonly last: number;
  readonly lastTerm: number | null;
}

export class LeaderAppendOnly implements Invariant {
  readonly name = 'leader append-only';
  readonly #seen = new WeakMap<Replica, Seen>();

  check(state: ClusterState): string | null {
    for (const { node, group, replica } of state.changed) {
      if (replica.role !== 'leader') continue;
      const violation = this.#compare(replica);
      if (violation !== null) return `${node} ${groupName(group)}: ${violation}`;
    }
    return null;
  }

  #compare(replica: Replica): string | null {
    const { term, lastIndex: last } = replica;
    const seen = this.#seen.get(replica);
    this.#seen.set(replica, { term, last, lastTerm: replica.termAt(index(last)) });
    if (seen === undefined || seen.term !== term) return null;
    if (last < seen.last) return `leads term ${term}, and its log has shrunk from ${seen.last} to ${last}`;
    const now = replica.termAt(index(seen.last));
    // null: compacted since.
    if (now === null || now === seen.lastTerm) return null;
    return `leads term ${term}, and its entry ${seen.last} changed from term ${seen.lastTerm} to ${now}`;
  }
}
