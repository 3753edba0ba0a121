/** A shard's records as of one log index, which lists and counts can read for as long as the view is open. */
import type { EngineSnapshot, ViewableRows } from '../../../../raft/index.ts';
import type { SlotRanges } from '../../../../shardctrl/index.ts';
import { keyExpiryKey, Table, tableStart, timeOfExpiry } from '../format/key-layout.ts';
import type { CountRequest, ListPage, ListRequest } from '../format/types.ts';
import type { StoreState } from '../state/store-state.ts';
import { type CountState, countIn, countStateOf } from './count.ts';
import { collect, readFrom, type ServedSlots, type View } from './list.ts';

/** The end of the users' keys in the expiry index. */
const EXPIRY_END = Buffer.of(Table.KeyExpiry, 1);

/** What lists and counts read: the present state, or a view. Both methods reject with `CorruptStateError`. */
export interface RecordSource {
  listPage(request: ListRequest): Promise<ListPage>;
  countPage(request: CountRequest): Promise<ListPage>;
}

export class RecordView {
  readonly index: number;
  /** The keys that do not expire in this view, in the form of `LockKey.name`. */
  spared: View['locked'];
  readonly #state: CountState;
  readonly #snapshot: EngineSnapshot;

  /** @param index the last applied entry */
  constructor(state: StoreState, rows: ViewableRows, served: ServedSlots, index: number) {
    this.index = index;
    this.#state = countStateOf(state, served);
    this.spared = this.#state.view.locked;
    this.#snapshot = rows.snapshotRange({ gte: tableStart(Table.Record), lt: EXPIRY_END, reverse: true }, false);
  }

  get served(): SlotRanges {
    return this.#state.view.served.ranges;
  }

  /** The shard's clock at `index`. */
  get clockMs(): number {
    return this.#state.view.clockMs;
  }

  /** Resolves to the first time after `clockMs` at which any key expires, or to Infinity. */
  async nextExpiryMs(): Promise<number> {
    const [row] = await this.#snapshot.range({ gte: keyExpiryKey(this.clockMs + 1), lt: EXPIRY_END, limit: 1 });
    return row === undefined ? Number.POSITIVE_INFINITY : timeOfExpiry(row.key);
  }

  /** Returns the records without those that have expired by `clockMs`. */
  at(clockMs: number): RecordSource {
    const snapshot = this.#snapshot;
    const view = { served: this.#state.view.served, clockMs, locked: this.spared };
    return {
      listPage: (request) => readFrom(snapshot, collect(view, request)),
      countPage: (request) =>
        countIn(snapshot, { ...this.#state, view }, request, (reads) => readFrom(snapshot, reads)),
    };
  }

  close(): Promise<void> {
    return this.#snapshot.close();
  }
}
