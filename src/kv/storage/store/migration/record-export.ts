/**
 * Reads all records of a set of slots on the source of a move: first the keys, then the idempotency records, and
 * then those in packs. Packs are not ordered by slot, so each move reads them all.
 *
 * Records are stored in key order, so the slot index costs a random read for each. If the slots hold much of the shard,
 * it is cheaper to scan all records and skip those of other slots. Either way, the keys of one slot come in order.
 */

import type { EngineRow, Work } from '../../../../raft/index.ts';
import { ALL_SLOTS, containsSlot, type SlotRanges } from '../../../../shardctrl/index.ts';
import { encodeIdempotencyRecord, encodeKeyRecord, type PageRecord } from '../../../api/format/page-codec.ts';
import {
  idempotencyStart,
  idOfIdempotencyRow,
  keyAfter,
  keyOfRecord,
  keyOfSlotIndex,
  recordKey,
  slotIndexKey,
  slotOfIndex,
  slotOfRow,
  Table,
  tableStart,
} from '../format/key-layout.ts';
import { unpack } from '../state/packs.ts';
import { recordsPerRead } from '../state/record-table.ts';
import type { StoreState } from '../state/store-state.ts';

export interface Export {
  readonly isDone: boolean;
  /** Returns records until one reaches either limit, possibly none. Rejects with `CorruptStateError`. */
  next(size: Work): Promise<PageRecord[]>;
}

export interface RowRange {
  gte: Buffer;
  readonly lt: Buffer;
}

/** The share of a shard's keys and bytes from which they are read in key order. */
const KEY_ORDER_SHARE = 1 / 2;
const READ_ROWS = 256;
const READ_BYTES = 256 * 1024;
/** Ends a page within a long run of other slots' keys, so that the caller can pause or stop. */
const MAX_SKIPPED_ROWS = 4 * READ_ROWS;
/** Skipping a pack takes about as long as skipping this many rows. */
const ROWS_PER_PACK = 16;

/** Returns every record that is in the engine from the first page to the last, and possibly others. */
export class RecordExport implements Export {
  readonly #state: StoreState;
  readonly #slots: SlotRanges;
  readonly #unread: RowRange[];
  /** Read, but not yet returned. A row of the slot index has its record as the value. */
  #rows: EngineRow[] = [];
  /** Returned so far, counted as in the slot totals. */
  keys = 0;
  bytes = 0;

  /** @param from the `position` of an earlier export of these slots on any replica, or null to start */
  constructor(state: StoreState, slots: SlotRanges, from: Buffer | null) {
    this.#state = state;
    this.#slots = slots;
    const inKeyOrder = from === null ? holdMuchOfShard(state, slots) : from[0] === Table.Record;
    const ranges = [...rowRanges(slots, inKeyOrder), ...packRanges(state, slots)];
    this.#unread = ranges.filter(({ lt }) => from === null || from.compare(lt) < 0);
    if (from !== null && this.#unread[0] !== undefined) this.#unread[0].gte = from;
  }

  /** The row key at which the next page starts, or null at the end. */
  get position(): Buffer | null {
    return this.#rows[0]?.key ?? this.#unread[0]?.gte ?? null;
  }

  get isDone(): boolean {
    return this.position === null;
  }

  async next(size: Work): Promise<PageRecord[]> {
    const records: PageRecord[] = [];
    let bytes = 0;
    let skipped = 0;
    while (!this.isDone && records.length < size.rows && bytes < size.bytes && skipped < MAX_SKIPPED_ROWS) {
      const row = this.#rows.shift();
      if (row === undefined) {
        await this.#read(this.#unread[0]!);
        continue;
      }
      // All records of a pack go into one page, because a position cannot lie between them.
      const own = this.#ownRows(row);
      if (own.length === 0) skipped += row.key[0] === Table.Pack ? ROWS_PER_PACK : 1;
      for (const each of own) {
        const record = this.#encode(each);
        records.push(record);
        bytes += record.length;
      }
    }
    return records;
  }

  /** Returns what a row has of the exported slots. */
  #ownRows(row: EngineRow): EngineRow[] {
    const isOwn = (slot: number): boolean => containsSlot(this.#slots, slot);
    if (row.key[0] === Table.Pack) return unpack(row, this.#state.departures.eras, isOwn);
    return isOwn(slotOfRow(row.key)!) ? [row] : [];
  }

  #encode({ key: rowKey, value }: EngineRow): PageRecord {
    if (rowKey[0] === Table.Idempotency) {
      const id = idOfIdempotencyRow(rowKey);
      this.bytes += id.length + value.length;
      return encodeIdempotencyRecord(id, value);
    }
    const key = rowKey[0] === Table.Record ? keyOfRecord(rowKey) : keyOfSlotIndex(rowKey);
    this.keys++;
    this.bytes += key.length + value.length;
    return encodeKeyRecord(key, value);
  }

  async #read(range: RowRange): Promise<void> {
    const read = range.gte[0] === Table.SlotIndex ? readThroughIndex : readRows;
    const { rows, last } = await read(this.#state, range);
    this.#rows = rows;
    if (last === undefined) this.#unread.shift();
    else range.gte = keyAfter(last.key);
  }
}

function holdMuchOfShard(state: StoreState, slots: SlotRanges): boolean {
  const part = state.slots.rangeTotals(slots);
  const all = state.slots.rangeTotals(ALL_SLOTS);
  return part.keys > KEY_ORDER_SHARE * all.keys && part.bytes > KEY_ORDER_SHARE * all.bytes;
}

/** In ascending order, so that one row key identifies a position. */
function rowRanges(slots: SlotRanges, inKeyOrder: boolean): RowRange[] {
  const bySlot = (start: (slot: number) => Buffer) =>
    slots.map(([first, last]) => ({ gte: start(first), lt: start(last + 1) }));
  const allRecords = { gte: tableStart(Table.Record), lt: tableStart(Table.Record + 1) };
  return [...(inKeyOrder ? [allRecords] : bySlot(slotIndexKey)), ...bySlot(idempotencyStart)];
}

const packRanges = (state: StoreState, slots: SlotRanges): RowRange[] =>
  state.slots.rangeTotals(slots).idempotencyRecords > 0
    ? [{ gte: tableStart(Table.Pack), lt: tableStart(Table.Pack + 1) }]
    : [];

interface Read {
  readonly rows: EngineRow[];
  /** The last row visited, or undefined if the range is empty. */
  readonly last: EngineRow | undefined;
}

async function readRows({ engine }: StoreState, range: RowRange): Promise<Read> {
  const rows = await engine.range({ ...range, limit: READ_ROWS, maxBytes: READ_BYTES });
  return { rows, last: rows.at(-1) };
}

async function readThroughIndex({ engine, slots }: StoreState, range: RowRange): Promise<Read> {
  const limitUpTo = (rowKey: Buffer): number =>
    Math.min(READ_ROWS, recordsPerRead(slots.rangeTotals([[slotOfIndex(range.gte), slotOfIndex(rowKey)]]).bytes));
  const found = await engine.range({ ...range, limit: limitUpTo(range.gte) });
  if (found.length === 0) return { rows: [], last: undefined };
  const index = found.slice(0, limitUpTo(found.at(-1)!.key));
  const values = await engine.getMany(index.map(({ key }) => recordKey(keyOfSlotIndex(key))));
  // A key may have been deleted between the two reads.
  const rows = index.map(({ key }, i) => ({ key, value: values[i]! })).filter(({ value }) => value !== undefined);
  return { rows, last: index.at(-1) };
}
