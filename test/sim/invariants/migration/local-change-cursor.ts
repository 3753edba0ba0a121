/**
 * Each process numbers the changes of an export by itself: a copy goes on only from where an earlier copy of the same state began (F54).
 * One that goes on from another leader's mark misses something only where that one has counted further.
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
      this.#failed(`own marks: a copy goes on from change ${since}, where no copy of this state has stood`);
    this.#marks.set(machine, marks.add(machine.changeSequence));
  }
}
