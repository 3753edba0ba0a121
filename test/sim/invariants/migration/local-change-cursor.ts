/**
 * Checks that a copy resumes only from a change cursor of the same state machine instance. Each process numbers an
 * export's changes itself, so another leader's cursor could skip some.
 */
import { KvStateMachine } from '../../../../src/kv/store/index.js';
import { beforeCall, withSpies } from '../../common/spy.js';

export class LocalChangeCursor {
  readonly #failed: (what: string) => void;
  readonly #cursors = new WeakMap<object, Set<number>>();

  constructor(failed: (what: string) => void) {
    this.#failed = failed;
  }

  during<T>(run: () => Promise<T>): Promise<T> {
    const self = this;
    return withSpies(run, [
      beforeCall(KvStateMachine.prototype, 'exportRecords', function (_slots, since) {
        self.copies(this, since);
      }),
    ]);
  }

  /** `since`: null for all records, 0 for all changes. */
  copies(machine: Pick<KvStateMachine, 'changeSequence'>, since: number | null): void {
    const cursors = this.#cursors.get(machine) ?? new Set([0]);
    if (since !== null && !cursors.has(since))
      this.#failed(`local change cursor: a copy resumes from ${since}, which this state machine never issued`);
    this.#cursors.set(machine, cursors.add(machine.changeSequence));
  }
}
