/** A read is served from a state that has all that anybody had committed when it was asked for (F10, F11), whichever keys that was about. */
import type { GroupId } from '../../../src/raft/index.js';
import { Replica } from '../../../src/raft/runtime/replica.js';
import { standIn, withStandIns } from '../stand-in.js';
import { nameOf } from './invariant.js';

export class CompleteReads {
  readonly #committed: (group: GroupId) => number;
  readonly #failed: (what: string) => void;

  constructor(committed: (group: GroupId) => number, failed: (what: string) => void) {
    this.#committed = committed;
    this.#failed = failed;
  }

  during<T>(run: () => Promise<T>): Promise<T> {
    const self = this;
    return withStandIns(run, [
      standIn(
        Replica.prototype,
        'read',
        (read) =>
          function (this: Replica, waiter) {
            const served = self.asked(this);
            const ready = (): void => {
              served();
              waiter.ready();
            };
            read.call(this, { ready, refused: () => waiter.refused() });
          },
      ),
    ]);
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
