/** Checks that a linearizable read is served from a state that includes every entry committed before it started. */
import type { GroupId } from '../../../../src/raft/index.js';
import { nameOf } from '../invariant.js';

export class CompleteReads {
  readonly #committed: (group: GroupId) => number;
  readonly #failed: (what: string) => void;

  constructor(committed: (group: GroupId) => number, failed: (what: string) => void) {
    this.#committed = committed;
    this.#failed = failed;
  }

  /** Registers a read. Call the returned function when it is served. */
  asked(replica: { readonly group: GroupId; readonly applied: number }): () => void {
    const due = this.#committed(replica.group);
    return () => {
      if (replica.applied < due)
        this.#failed(
          `complete reads: ${nameOf(replica.group)} served index ${replica.applied}, but ${due} was committed`,
        );
    };
  }
}
