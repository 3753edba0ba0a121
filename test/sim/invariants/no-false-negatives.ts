/** Checks that a replica's idempotency filter never rules out a record that its engine has and that is still valid. */
import { idempotencyExpires } from '../../../src/kv/api/format/idempotency-codec.js';
import { idempotencyRowKeyOf, keyAfter } from '../../../src/kv/storage/store/format/key-layout.js';
import { KvStateMachine } from '../../../src/kv/storage/store/index.js';
import { IdempotencyFilter } from '../../../src/kv/storage/store/state/idempotency-filter.js';
import { slotOfKey } from '../../../src/shardctrl/index.js';
import type { SimEngine } from '../../support/engine/sim-engine-handle.js';
import { spyOn, withSpies } from '../common/spy.js';

export class NoFalseNegatives {
  readonly #rowsOf: (machine: KvStateMachine) => Pick<SimEngine, 'first'> | undefined;
  readonly #failed: (what: string) => void;

  constructor(
    rowsOf: (machine: KvStateMachine) => Pick<SimEngine, 'first'> | undefined,
    failed: (what: string) => void,
  ) {
    this.#rowsOf = rowsOf;
    this.#failed = failed;
  }

  during<T>(run: () => Promise<T>): Promise<T> {
    const self = this;
    let applying: KvStateMachine | null = null;
    return withSpies(run, [
      spyOn(
        KvStateMachine.prototype,
        'apply',
        (apply) =>
          function (this: KvStateMachine, entry) {
            applying = this;
            try {
              return apply.call(this, entry);
            } finally {
              applying = null;
            }
          },
      ),
      spyOn(
        IdempotencyFilter.prototype,
        'mayContain',
        (mayContain) =>
          function (this: IdempotencyFilter, key, idempotencyKey) {
            const isPossible = mayContain.call(this, key, idempotencyKey);
            if (!isPossible && applying !== null) self.#ruledOut(applying, key, idempotencyKey);
            return isPossible;
          },
      ),
    ]);
  }

  #ruledOut(machine: KvStateMachine, key: Uint8Array, idempotencyKey: string): void {
    const rowKey = idempotencyRowKeyOf(key, idempotencyKey);
    const row = this.#rowsOf(machine)?.first(rowKey, keyAfter(rowKey));
    if (row !== undefined && machine.serves(slotOfKey(key)) && idempotencyExpires(row.value) > machine.clockMs)
      this.#failed(`idempotency filter: the stored record ${idempotencyKey} of ${key} was ruled out`);
  }
}
