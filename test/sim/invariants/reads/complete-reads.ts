/** Checks that a linearizable read is served from a state that includes every entry committed before it started. */
import type { GroupId } from '../../../../src/raft/index.ts';
import { groupName } from '../invariant.ts';

export class CompleteReads {
  readonly #committed: (group: GroupId) => number;
  readonly #failed: (what: string) => void;

  constructor(committed: (group: GroupId) => number, failed: (what: string) => void) {
    this.#committed = committed;
    this.#failed = failed;
  }

  /** Registers a read. Call the returned function when it is served. */
  onRead(replica: { readonly group: GroupId; readonly applied: number }): () => void {
    const expected = this.#committed(replica.group);
    return () => {
      if (replica.applied < expected)
        this.#failed(
          `complete reads: ${groupName(replica.group)} served index ${replica.applied}, but ${expected} was committed`,
        );
    };
  }
}
