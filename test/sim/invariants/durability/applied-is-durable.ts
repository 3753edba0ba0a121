/**
 * Checks that a replica applies only entries that are durable in its own log. Otherwise a power cut could leave its
 * state ahead of its log.
 */
import type { Replica } from '../../../../src/raft/index.ts';
import { type ClusterState, groupName, type Invariant } from '../invariant.ts';
import type { Holds } from './durable-majority.ts';

export class AppliedIsDurable implements Invariant {
  readonly name = 'applied is durable';
  readonly #holds: Holds;
  readonly #checked = new WeakMap<Replica, number>();

  constructor(holds: Holds) {
    this.#holds = holds;
  }

  check(state: ClusterState): string | null {
    for (const { node, group, replica } of state.changed) {
      const { applied } = replica;
      if (applied <= (this.#checked.get(replica) ?? 0)) continue;
      this.#checked.set(replica, applied);
      const term = replica.termAt(applied);
      if (term !== null && !this.#holds(node, group, applied, term))
        return `${node} has applied entry ${applied} of ${groupName(group)}, of term ${term}, which its disk may lose`;
    }
    return null;
  }
}
