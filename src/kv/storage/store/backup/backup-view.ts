/**
 * Reads a shard's part of a backup from a snapshot of its rows: first the results of unfinished writes, then the other
 * records, the idempotency records and those in packs, in storage order. Rows are checked and copied, but not decoded.
 *
 *   cursor := (empty) | 0x00 write_number:u32be | the next row key
 */

import type { EngineRow, EngineSnapshot, ViewableRows, Work } from '../../../../raft/index.ts';
import { containsSlot, NO_SLOTS, type SlotRanges, type SlotTotals } from '../../../../shardctrl/index.ts';
import { isReserved, RESERVED_START } from '../../../api/data/reserved-keys.ts';
import { CorruptStateError } from '../../../api/format/corrupt-state-error.ts';
import { addHash, subtractHash } from '../../../api/format/digest.ts';
import { idempotencyFault, parseIdempotencyId } from '../../../api/format/idempotency-codec.ts';
import {
  encodeKeyRecord,
  encodePageRecord,
  encodeRemoval,
  PageKind,
  type PageRecord,
} from '../../../api/format/page-codec.ts';
import { backupRowOf, hashRecord, recordFault, slotOf } from '../../../api/format/record-codec.ts';
import { idOfIdempotencyRow, keyAfter, keyOfRecord, recordKey, Table, tableStart } from '../format/key-layout.ts';
import { asTotals, copySlotArrays, sumSlots } from '../format/slot-totals.ts';
import { lockName } from '../format/txn-keys.ts';
import { unpack } from '../state/packs.ts';
import type { StoreState } from '../state/store-state.ts';
import type { Commit } from '../txn/participant-commands.ts';
import { rowChange, type UnfinishedWrite, unfinishedWrites } from './unfinished-writes.ts';

const WRITE_CURSOR_BYTES = 5;

type Only = 'unfinished' | 'leases';

export interface BackupPage {
  readonly records: readonly PageRecord[];
  /** The number of records that are keys. */
  readonly keys: number;
  /** Includes rows that were skipped, so a page can be empty. */
  readonly rowsRead: number;
  /** Null after the last page. */
  readonly next: Buffer | null;
}

interface Selection extends SlotTotals {
  /** No selected record has a higher revision. */
  readonly revision: number;
  readonly clockMs: number;
}

/** Copies what a view needs besides its records. Loading the totals from the snapshot would read megabytes per cut. */
const copyState = ({ slots, txns, departures, revision, clockMs }: StoreState) => ({
  eras: departures.eras,
  totals: copySlotArrays(slots),
  prepared: txns.allPrepared(),
  revision,
  clockMs,
});

/** All reads reject with `CorruptStateError`. */
export class BackupView {
  readonly index: number;
  readonly #state: ReturnType<typeof copyState>;
  readonly #snapshot: EngineSnapshot;
  #slots = NO_SLOTS;
  #writes: readonly UnfinishedWrite[] = [];
  #writtenKeys: ReadonlySet<string> = new Set();

  /**
   * Pins the present state. Writes are paused meanwhile, so it does not wait for buffered rows to reach the engine.
   * @param index the last applied entry
   */
  constructor(state: StoreState, rows: ViewableRows, index: number) {
    this.index = index;
    this.#state = copyState(state);
    this.#snapshot = rows.snapshotRange({ gte: tableStart(Table.Record), lt: tableStart(Table.Pack + 1) }, false);
  }

  /**
   * Sets the slots to read and the transactions to finish. Returns the totals of all pages. They derive from the slots'
   * totals instead of a scan, so that they reveal rows that the engine has lost.
   */
  async select(slots: SlotRanges, commits: readonly Commit[]): Promise<Selection> {
    const state = this.#state;
    const sum = sumSlots(state.totals, slots);
    const count = (key: Buffer, row: Buffer | undefined, sign: 1 | -1): void => {
      if (row === undefined) return;
      hashRecord(key, row);
      (sign === 1 ? addHash : subtractHash)(sum.digest, 0);
      sum.keys[0]! += sign;
      sum.bytes[0]! += sign * (key.length + row.length);
    };
    this.#slots = slots;
    this.#writes = unfinishedWrites(state.prepared, commits);
    this.#writtenKeys = new Set(this.#writes.map(({ key }) => lockName(key)));
    let { revision } = state;
    for (const write of this.#writes) {
      const { before, after } = await rowChange(write, this.#rowOf);
      count(write.key, before, -1);
      count(write.key, after, 1);
      revision = Math.max(revision, write.steps.at(-1)!.revision);
    }
    return { ...asTotals(sum), revision, clockMs: state.clockMs };
  }

  /**
   * Reads the page at `cursor`, which is empty at first. A page can be read again.
   * @param only selects one of the parts that have no history: the changes of users' keys by unfinished writes,
   * including removals, or all reserved keys
   */
  async page(cursor: Buffer, limit: Work, only?: Only): Promise<BackupPage> {
    if (cursor[0] === Table.Record) {
      const { records, rowsRead, next } = await this.#scan(cursor, limit, (row) => this.#keyRecord(row));
      return { records, rowsRead, keys: records.length, next: next ?? (only ? null : tableStart(Table.Idempotency)) };
    }
    if (cursor[0] === Table.Idempotency) {
      const { next, ...page } = await this.#scan(cursor, limit, (row) => this.#idempotencyRecord(row));
      return { ...page, keys: 0, next: next ?? tableStart(Table.Pack) };
    }
    if (cursor[0] === Table.Pack) {
      const recordsOf = (pack: EngineRow) =>
        unpack(pack, this.#state.eras).flatMap((row) => this.#idempotencyRecord(row));
      return { ...(await this.#scan(cursor, limit, recordsOf)), keys: 0 };
    }
    return this.#writesPage(cursor.length === WRITE_CURSOR_BYTES ? cursor.readUInt32BE(1) : 0, limit, only);
  }

  /** Reads the stored records of the first keys, up to the limit. The page's `keys` includes those without a record. */
  async lookUp(keys: readonly Buffer[], limit: Work): Promise<BackupPage> {
    const records: PageRecord[] = [];
    let at = 0;
    for (let bytes = 0; at < Math.min(keys.length, limit.rows) && bytes < limit.bytes; at++) {
      const row = await this.#rowOf(keys[at]!);
      if (row !== undefined) records.push(encodeKeyRecord(keys[at]!, backupRowOf(keys[at]!, row)));
      bytes += row?.length ?? 0;
    }
    return { records, rowsRead: at, keys: at, next: null };
  }

  async #writesPage(first: number, limit: Work, only?: Only): Promise<BackupPage> {
    if (first >= this.#writes.length) {
      if (only === 'unfinished') return { records: [], rowsRead: 0, keys: 0, next: null };
      return this.page(only ? recordKey(RESERVED_START) : tableStart(Table.Record), limit, only);
    }
    const records: PageRecord[] = [];
    const end = Math.min(this.#writes.length, first + limit.rows);
    let at = first;
    for (let bytes = 0; at < end && bytes < limit.bytes; at++) {
      const write = this.#writes[at]!;
      if (only && isReserved(write.key) !== (only === 'leases')) continue;
      const { before, after: row, revision } = await rowChange(write, this.#rowOf);
      if (only === 'unfinished' && before && !row) records.push(encodeRemoval(write.key, '', revision));
      if (row === undefined) continue;
      records.push(encodePageRecord(PageKind.Key, write.key, '', row));
      bytes += write.key.length + row.length;
    }
    const next = Buffer.alloc(WRITE_CURSOR_BYTES);
    next.writeUInt32BE(at, 1);
    return { records, rowsRead: at - first, keys: records.length, next };
  }

  readonly #rowOf = async (key: Buffer): Promise<Buffer | undefined> => {
    const gte = recordKey(key);
    const [row] = await this.#snapshot.range({ gte, lt: keyAfter(gte), limit: 1 });
    return row?.value;
  };

  /** Reads within the table of `gte`. `next` is null at its end. */
  async #scan(gte: Buffer, limit: Work, encode: (row: EngineRow) => PageRecord[]): Promise<Omit<BackupPage, 'keys'>> {
    const rows = await this.#snapshot.range({
      gte,
      lt: tableStart(gte[0]! + 1),
      limit: limit.rows,
      maxBytes: limit.bytes,
    });
    const records = rows.flatMap(encode);
    return { records, rowsRead: rows.length, next: rows.length === 0 ? null : keyAfter(rows.at(-1)!.key) };
  }

  #keyRecord(row: EngineRow): PageRecord[] {
    const key = keyOfRecord(row.key);
    const fault = recordFault(key, row.value);
    if (fault !== null) throw new CorruptStateError(fault);
    if (!containsSlot(this.#slots, slotOf(row.value))) return [];
    if (this.#writtenKeys.size > 0 && this.#writtenKeys.has(lockName(key))) return [];
    return [encodePageRecord(PageKind.Key, key, '', backupRowOf(key, row.value))];
  }

  #idempotencyRecord(row: EngineRow): PageRecord[] {
    const id = idOfIdempotencyRow(row.key);
    const fault = idempotencyFault(id, row.value);
    if (fault !== null) throw new CorruptStateError(fault);
    const { slot, key, idempotencyKey } = parseIdempotencyId(id);
    return containsSlot(this.#slots, slot)
      ? [encodePageRecord(PageKind.Idempotency, key, idempotencyKey, row.value)]
      : [];
  }

  close(): Promise<void> {
    return this.#snapshot.close();
  }
}
