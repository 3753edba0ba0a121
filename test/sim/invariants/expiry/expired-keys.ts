/** Checks that expired keys are not listed, and are found by the expiry scan. Reads the engine's rows directly. */

import {
  keyExpiryKey,
  subjectOfExpiry,
  Table,
  tableStart,
} from '../../../../src/kv/storage/store/format/key-layout.ts';
import { KvStateMachine, lockName } from '../../../../src/kv/storage/store/index.ts';
import { slotOfKey } from '../../../../src/shardctrl/index.ts';
import type { SimEngine } from '../../../support/engine/sim-engine-handle.ts';
import { spyOn, withSpies } from '../../common/spy.ts';

type Rows = Pick<SimEngine, 'first'>;

/** Returns a key that expired before `byMs` and is still stored, or null. */
export function overdueKey(rows: Rows, byMs: number): string | null {
  const row = rows.first(tableStart(Table.KeyExpiry), keyExpiryKey(byMs));
  return row === undefined ? null : subjectOfExpiry(row.key).toString();
}

export class ExpiredKeys {
  readonly #rowsOf: (machine: KvStateMachine) => Rows | undefined;
  readonly #failed: (what: string) => void;
  /** Number of expiry scans in flight. */
  readonly #searches = new WeakMap<KvStateMachine, number>();

  constructor(rowsOf: (machine: KvStateMachine) => Rows | undefined, failed: (what: string) => void) {
    this.#rowsOf = rowsOf;
    this.#failed = failed;
  }

  during<T>(run: () => Promise<T>): Promise<T> {
    const self = this;
    return withSpies(run, [
      spyOn(
        KvStateMachine.prototype,
        'listPage',
        (listPage) =>
          function (this: KvStateMachine, request) {
            const page = listPage.call(this, request);
            void self.#listing(this, page);
            return page;
          },
      ),
      spyOn(
        KvStateMachine.prototype,
        'nextExpireCommand',
        (nextExpireCommand) =>
          function (this: KvStateMachine, nowMs, limit) {
            const found = nextExpireCommand.call(this, nowMs, limit);
            self.#searching(this, found);
            return found;
          },
      ),
      spyOn(
        KvStateMachine.prototype,
        'mayBeDue',
        (mayBeDue) =>
          function (this: KvStateMachine, nowMs) {
            const mayHaveExpired = mayBeDue.call(this, nowMs);
            if (!mayHaveExpired) self.#nothingDue(this, nowMs);
            return mayHaveExpired;
          },
      ),
    ]);
  }

  #searching(machine: KvStateMachine, search: Promise<unknown>): void {
    const count = (by: number): void => void this.#searches.set(machine, (this.#searches.get(machine) ?? 0) + by);
    count(1);
    void Promise.allSettled([search]).then(() => count(-1));
  }

  /** Checked immediately, because the next leader's scan would hide an overlooked key. */
  #nothingDue(machine: KvStateMachine, nowMs: number): void {
    const rows = (this.#searches.get(machine) ?? 0) > 0 ? undefined : this.#rowsOf(machine);
    const key = rows === undefined ? null : overdueKey(rows, nowMs);
    if (key !== null && machine.serves(slotOfKey(Buffer.from(key))))
      this.#failed(`expiry: ${key} has expired, but its shard skips the scan`);
  }

  /** A page reflects the rows, the locks and the clock at the time of the request. */
  async #listing(machine: KvStateMachine, page: ReturnType<KvStateMachine['listPage']>): Promise<void> {
    const { clockMs } = machine;
    const locked = new Set(machine.txns.locks.keys());
    // The caller handles errors.
    const found = await page.catch(() => null);
    if (found === null) return;
    const gone = found.items.find(
      ({ key, expiresMs }) => expiresMs !== 0 && expiresMs <= clockMs && !locked.has(lockName(key)),
    );
    if (gone !== undefined)
      this.#failed(`expiry: ${gone.key} was listed at ${clockMs}, but expired at ${gone.expiresMs}`);
  }
}
