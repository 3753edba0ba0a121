/** Checks that a replica's stable index is durable, even if entries were overwritten while a sync was in flight. */

import { type ClusterState, groupName, type Invariant } from '../invariant.ts';
import type { Holds } from './durable-majority.ts';

export class StableIsDurable implements Invariant {
  readonly name = 'stable is durable';
  readonly #holds: Holds;

  constructor(holds: Holds) {
    this.#holds = holds;
  }

  check({ replicas }: ClusterState): string | null {
    for (const { node, group, replica } of replicas) {
      // `AppliedIsDurable` covers applied entries.
      if (replica.applied === replica.lastIndex) continue;
      const { stableIndex, firstIndex } = replica.status();
      // While a snapshot is being synced, the stable index still refers to the replaced log and is unused.
      if (stableIndex <= replica.applied || stableIndex < firstIndex) continue;
      const term = replica.termAt(stableIndex);
      if (term !== null && !this.#holds(node, group, stableIndex, term))
        return (
          `${node} marks entry ${stableIndex} of ${groupName(group)}, ` + `of term ${term}, stable before it is durable`
        );
    }
    return null;
  }
}
