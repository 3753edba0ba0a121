/** What a replica takes for synced is on its disk, also where entries were replaced while a sync was under way (F9). */

import { type ClusterState, type Invariant, nameOf } from '../invariant.js';
import type { Holds } from './durable-majority.js';

export class StableIsDurable implements Invariant {
  readonly name = 'stable is durable';
  readonly #holds: Holds;

  constructor(holds: Holds) {
    this.#holds = holds;
  }

  check({ replicas }: ClusterState): string | null {
    for (const { node, group, replica } of replicas) {
      // What is applied has an invariant of its own.
      if (replica.applied === replica.lastIndex) continue;
      const { stableIndex, firstIndex } = replica.status();
      // Before the first entry is a snapshot. Until that is synced the mark is of the log that it replaces, and nothing goes by it.
      if (stableIndex <= replica.applied || stableIndex < firstIndex) continue;
      const term = replica.termAt(stableIndex);
      if (term !== null && !this.#holds(node, group, stableIndex, term))
        return `${node} takes entry ${stableIndex} of ${nameOf(group)}, of term ${term}, for synced, which its disk may lose`;
    }
    return null;
  }
}
