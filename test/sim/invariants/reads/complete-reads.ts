/** A read is served from a state that has all that anybody had committed when it was asked for (F10, F11), whichever keys that was about. */
import type { GroupId } from '../../../../src/raft/index.js';
import { nameOf } from '../invariant.js';

export class CompleteReads {
  readonly #committed: (group: GroupId) => number;
  readonly #failed: (what: string) => void;

  constructor(committed: (group: GroupId) => number, failed: (what: string) => void) {
    this.#committed = committed;
    this.#failed = failed;
  }

  /** What it returns is to be called when the read is served. */
  asked(replica: { readonly group: GroupId; readonly applied: number }): () => void {
    const due = this.#committed(replica.group);
    return () => {
      if (replica.applied < due)
        this.#failed(
          `reads are complete: ${nameOf(replica.group)} serves one at index ${replica.applied}, ${due} was committed before it`,
        );
    };
  }
}
