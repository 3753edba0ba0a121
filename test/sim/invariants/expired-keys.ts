/** Keys whose time has come are not listed, and go from the disk (F64). By the rows themselves: what the product takes for due is what is judged. */
import { KvStateMachine } from '../../../src/kv/store/index.js';
import { keyExpiryKey, META_KEY, subjectOfExpiry, Table, tableStart } from '../../../src/kv/store/key-layout.js';
import { decodeMeta } from '../../../src/kv/store/store-state.js';
import type { SimEngine } from '../fakes/sim-engine-handle.js';
import { standIn, withStandIns } from '../stand-in.js';

type Rows = Pick<SimEngine, 'first'>;

/** A key that was due before this time and is still there, or null. */
export function overdueKey(rows: Rows, by_ms: number): string | null {
  const row = rows.first(tableStart(Table.KeyExpiry), keyExpiryKey(by_ms));
  return row === undefined ? null : subjectOfExpiry(row.key).toString();
}

export class ExpiredAreNotListed {
  readonly #rowsOf: (machine: KvStateMachine) => Rows | undefined;
  readonly #failed: (what: string) => void;

  constructor(rowsOf: (machine: KvStateMachine) => Rows | undefined, failed: (what: string) => void) {
    this.#rowsOf = rowsOf;
    this.#failed = failed;
  }

  during<T>(run: () => Promise<T>): Promise<T> {
    const self = this;
    return withStandIns(run, [
      standIn(
        KvStateMachine.prototype,
        'listPage',
        (listPage) =>
          function (this: KvStateMachine, request) {
            const page = listPage.call(this, request);
            void self.listing(this, page);
            return page;
          },
      ),
    ]);
  }

  /** A page is of the rows as they are when it is asked for, and of the clock among them. */
  async listing(machine: KvStateMachine, page: ReturnType<KvStateMachine['listPage']>): Promise<void> {
    const meta = this.#rowsOf(machine)?.first(META_KEY, tableStart(Table.Meta + 1));
    // A failure is for the one who has asked.
    const found = await page.catch(() => null);
    if (found === null || meta === undefined) return;
    const { clock_ms } = decodeMeta(meta.value);
    const gone = found.items.find(({ expires_ms }) => expires_ms !== 0 && expires_ms <= clock_ms);
    if (gone !== undefined)
      this.#failed(`expiry: ${gone.key} was listed at ${clock_ms}, and its time had come at ${gone.expires_ms}`);
  }
}
