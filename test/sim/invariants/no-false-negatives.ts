/** Checks that a replica's idempotency filter never rules out a record that its engine has and that is still valid. */
import {
  idempotencyExpires,
  idempotencyFault,
  parseIdempotencyId,
} from '../../../src/kv/api/format/idempotency-codec.ts';
import * as layout from '../../../src/kv/storage/store/format/key-layout.ts';
import { KvStateMachine } from '../../../src/kv/storage/store/index.ts';
import { IdempotencyFilter } from '../../../src/kv/storage/store/state/idempotency-filter.ts';
import { SLOT_COUNT, slotOfKey } from '../../../src/shardctrl/index.ts';
import type { SimEngine } from '../../support/engine/sim-engine-handle.ts';
import { spyOn, withSpies } from '../common/spy.ts';

export class NoFalseNegatives {
  readonly #rowsOf: (machine: KvStateMachine) => Pick<SimEngine, 'first'> | undefined;
  readonly #failed: (what: string) => void;
  readonly #probed = new WeakSet<IdempotencyFilter>();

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
            if (applying !== null && !self.#probed.has(this)) self.#probe(applying, this);
            return isPossible;
          },
      ),
    ]);
  }

  /** Looks up a stored record when a filter is first used, since a retry rarely arrives before the filter is rebuilt. */
  #probe(machine: KvStateMachine, filter: IdempotencyFilter): void {
    this.#probed.add(filter);
    const row = this.#rowsOf(machine)?.first(layout.idempotencyStart(0), layout.idempotencyStart(SLOT_COUNT));
    if (row === undefined || idempotencyFault(layout.idOfIdempotencyRow(row.key), row.value) !== null) return;
    const { key, idempotencyKey } = parseIdempotencyId(layout.idOfIdempotencyRow(row.key));
    filter.mayContain(key, idempotencyKey);
  }

  #ruledOut(machine: KvStateMachine, key: Uint8Array, idempotencyKey: string): void {
    const rowKey = layout.idempotencyRowKeyOf(key, idempotencyKey);
    const row = this.#rowsOf(machine)?.first(rowKey, layout.keyAfter(rowKey));
    if (row !== undefined && machine.serves(slotOfKey(key)) && idempotencyExpires(row.value) > machine.clockMs)
      this.#failed(`idempotency filter: the stored record ${idempotencyKey} of ${key} was ruled out`);
  }
}
