/**
 * Checks that a copy resumes only from a change cursor of the same state machine instance. Each process numbers an
 * export's changes itself, so another leader's cursor could skip some.
 */
import { KvStateMachine } from '../../../../src/kv/storage/store/index.ts';
import { beforeCall, withSpies } from '../../common/spy.ts';

export class LocalChangeCursor {
  readonly #failed: (what: string) => void;
  readonly #cursors = new WeakMap<object, number>();

  constructor(failed: (what: string) => void) {
    this.#failed = failed;
  }

  during<T>(run: () => Promise<T>): Promise<T> {
    const self = this;
    return withSpies(run, [
      beforeCall(KvStateMachine.prototype, 'exportChanges', function (_slots, since) {
        self.copies(this, since);
      }),
    ]);
  }

  /** A copy may stop at any change that existed when it began. `since` is 0 for all changes. */
  copies(machine: Pick<KvStateMachine, 'changeSequence'>, since: number): void {
    if (since > (this.#cursors.get(machine) ?? 0))
      this.#failed(`local change cursor: a copy resumes from ${since}, which this state machine never issued`);
    this.#cursors.set(machine, machine.changeSequence);
  }
}
