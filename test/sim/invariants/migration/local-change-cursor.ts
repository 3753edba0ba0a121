/**
 * Checks that a copy resumes only from a change cursor of the same state machine instance. Each process numbers an
 * export's changes itself, so another leader's cursor could skip some.
 */
import { KvStateMachine } from '../../../../src/kv/store/index.js';
import { before, withStandIns } from '../../common/spy.js';

export class OwnMarks {
  readonly #failed: (what: string) => void;
  readonly #marks = new WeakMap<object, Set<number>>();

  constructor(failed: (what: string) => void) {
    this.#failed = failed;
  }

  during<T>(run: () => Promise<T>): Promise<T> {
    const self = this;
    return withStandIns(run, [
      before(KvStateMachine.prototype, 'exportRecords', function (_slots, since) {
        self.copies(this, since);
      }),
    ]);
  }

  /** `since`: null for all records, 0 for all changes. */
  copies(machine: Pick<KvStateMachine, 'changeSequence'>, since: number | null): void {
    const marks = this.#marks.get(machine) ?? new Set([0]);
    if (since !== null && !marks.has(since))
      this.#failed(`local change cursor: a copy resumes from ${since}, which this state machine never issued`);
    this.#marks.set(machine, marks.add(machine.changeSequence));
  }
}
