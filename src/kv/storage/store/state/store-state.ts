/**
 * The state that commands operate on: rows, slot tables, the revision counter and the clock. The in-memory part equals
 * the stored rows plus the changes of the current engine batch.
 *
 *   meta row := version:u8=1 crc:u32 layout:u8 level:u8 revision:f64 clock_ms:f64
 */

import { crc32cOf } from '../../../../crc.ts';
import { asBuffer } from '../../../../raft/byte-reader.ts';
import {
  type EngineRow,
  type Fork,
  type StateEngine,
  type StateRows,
  UnsupportedFormatError,
} from '../../../../raft/index.ts';
import { FIRST_LEVEL, LEVEL_6, type SlotRanges, SlotState, slotOfKey } from '../../../../shardctrl/index.ts';
import { Reserved } from '../../../api/data/reserved-keys.ts';
import { CorruptStateError } from '../../../api/format/corrupt-state-error.ts';
import { digestText } from '../../../api/format/digest.ts';
import { keyOfRecord, LAYOUT_VERSION, META_KEY, Table, tableStart } from '../format/key-layout.ts';
import type { NotServing } from '../format/types.ts';
import { ChangeTable } from './change-table.ts';
import { Departures } from './departures.ts';
import { DueHint } from './due-hint.ts';
import { Handoffs } from './handoffs.ts';
import { History } from './history.ts';
import { IdempotencyFilter } from './idempotency-filter.ts';
import { ImportHighWaterMarks } from './import-high-water-marks.ts';
import { Packs } from './packs.ts';
import { QuotaCounts } from './quota-counts.ts';
import { ReadOnlyTable } from './read-only-table.ts';
import { Receipts } from './receipts.ts';
import { RecentChanges } from './recent-changes.ts';
import { SlotTable } from './slot-table.ts';
import type { JournalSize } from './totals-table.ts';
import { TxnTable } from './txn-table.ts';
import { UnownedRows } from './unowned-rows.ts';

const LARGE_RECORD_BYTES = 32 * 1024;

const FORMAT = 1;
const META_BYTES = 23;

export interface StoreOptions {
  /** A longer totals journal rewrites the totals blocks less often but takes longer to read at open. */
  readonly journal?: JournalSize | undefined;
  /** See `IdempotencyFilter`. Default: no limit. */
  readonly freeFilterBytes?: () => number;
  readonly idempotencyChecks?: IdempotencyChecks;
}

/** Counts the idempotency keys of writes, by what it took to check them. May be shared by several replicas. */
export class IdempotencyChecks {
  filtered = 0;
  missing = 0;
  found = 0;
}

export class StoreState {
  readonly engine: StateEngine;
  readonly rows: StateRows;
  readonly slots: SlotTable;
  /** Keys that changed while their slot was exporting. */
  readonly dirtyKeys: ChangeTable;
  /** Keys that were removed while their slot was importing. */
  readonly tombstones: ChangeTable;
  readonly importMarks: ImportHighWaterMarks = new ImportHighWaterMarks();
  readonly receipts: Receipts;
  readonly txns: TxnTable;
  readonly handoffs: Handoffs;
  readonly readOnly: ReadOnlyTable;
  readonly departures: Departures;
  readonly packs: Packs;
  readonly history: History;
  /** Not replicated. */
  readonly unowned: UnownedRows;
  /** Not replicated. */
  readonly recent: RecentChanges = new RecentChanges();
  /** Not replicated. */
  readonly idempotencyFilter: IdempotencyFilter;
  readonly idempotencyChecks: IdempotencyChecks;
  /** Not replicated. */
  readonly quotaCounts: QuotaCounts;
  /** The highest revision of a change to any key. */
  revision = 0;
  /** The highest timestamp applied, in Unix time. */
  clockMs = 0;
  /** The feature level that the shard has logged. Commands branch on this, never on the build. */
  level: number = FIRST_LEVEL;
  /** One hint for the users' keys, and then one for each kind of reserved key. */
  readonly due: readonly DueHint[] = [0, ...Object.values(Reserved)].map(() => new DueHint());
  /**
   * The total size of the records that commands have read. It differs between replicas, so a command may only depend on
   * how much it grows during that command.
   */
  bytesRead = 0;
  /** While an entry is applied, the rows of each of its `readsRanges` as they were before it. */
  loadedRanges: (readonly EngineRow[])[] = [];
  /** While an entry is applied, false if nobody waits for its result. Only the result may depend on this. */
  isAwaited = true;
  /** Set by an entry that starts a split, until the runtime takes it. */
  fork: Fork | null = null;
  onMark: ((checkpointId: string, index: number) => void) | undefined;
  readonly #migrationHash = new Uint32Array(4);
  #writtenMeta: Buffer | null = null;

  constructor(engine: StateEngine, rows: StateRows, options: StoreOptions = {}) {
    const { journal, freeFilterBytes, idempotencyChecks = new IdempotencyChecks() } = options;
    this.idempotencyChecks = idempotencyChecks;
    this.idempotencyFilter = new IdempotencyFilter(freeFilterBytes);
    this.engine = engine;
    this.slots = new SlotTable(journal);
    this.quotaCounts = new QuotaCounts(this.slots);
    this.rows = rows;
    this.history = new History(rows);
    this.unowned = new UnownedRows(rows);
    this.dirtyKeys = new ChangeTable(Table.DirtyKey, this.#migrationHash);
    this.tombstones = new ChangeTable(Table.Tombstone, this.#migrationHash);
    this.txns = new TxnTable(this.#migrationHash);
    this.receipts = new Receipts(this.#migrationHash);
    this.handoffs = new Handoffs(this.#migrationHash);
    this.readOnly = new ReadOnlyTable(this.#migrationHash);
    this.departures = new Departures(this.#migrationHash);
    this.packs = new Packs(rows, this.departures);
    rows.loader?.expectLarge(this.mayBeLarge);
  }

  /** Estimates whether a row is large from its slot's totals, because the sizes of single rows are not in memory. */
  readonly mayBeLarge = (row: Uint8Array): boolean =>
    row[0] === Table.Record && this.hasLargeRecords(slotOfKey(keyOfRecord(asBuffer(row))));

  hasLargeRecords(slot: number): boolean {
    return this.slots.bytes[slot]! > LARGE_RECORD_BYTES * Math.max(1, this.slots.keys[slot]!);
  }

  /** Call when the totals of `slots` are cleared, so that the records that packs have of them no longer count. */
  dropPackedRecords(slots: SlotRanges): void {
    if (this.level >= LEVEL_6) this.departures.add(this.rows, slots);
  }

  /** Loads the state. Rejects with `CorruptStateError` or `UnsupportedFormatError`. */
  static async open(engine: StateEngine, rows: StateRows, options?: StoreOptions): Promise<StoreState> {
    const state = new StoreState(engine, rows, options);
    const meta = engine.get(META_KEY);
    if (meta === undefined) {
      const found = await engine.range({ gte: META_KEY, lt: tableStart(0xff), limit: 1 });
      if (found.length > 0) throw new CorruptStateError('the engine has rows but no meta row');
      return state;
    }
    state.#readMeta(meta);
    const { slots, dirtyKeys, tombstones, txns, receipts, handoffs, readOnly, departures } = state;
    await Promise.all(
      [slots, dirtyKeys, tombstones, txns, receipts, handoffs, readOnly, departures].map((table) => table.open(engine)),
    );
    state.history.open();
    state.unowned.open();
    if (slots.idempotencyRecords > 0) state.idempotencyFilter.invalidate();
    return state;
  }

  #readMeta(row: Buffer): void {
    const meta = decodeMeta(row);
    this.revision = meta.revision;
    this.clockMs = meta.clockMs;
    this.level = meta.level;
    this.#writtenMeta = row;
  }

  /** Writes the slot states, totals, history and meta row that changed in this engine batch. */
  endBatch(): void {
    this.slots.write(this.rows);
    this.history.writeRow(this.clockMs);
    const meta = encodeMeta(this);
    if (this.#writtenMeta?.equals(meta) === true) return;
    this.#writtenMeta = meta;
    this.rows.put(META_KEY, meta);
  }

  /** Returns `revision` after raising the counter to it. A transaction's revision may be below the counter. */
  nextRevision(revision = this.revision + 1): number {
    if (revision > Number.MAX_SAFE_INTEGER) throw new Error('invariant: the revision counter is exhausted');
    if (revision > this.revision) this.revision = revision;
    return revision;
  }

  exporting(slot: number): boolean {
    return this.slots.control.state[slot] === SlotState.Exporting;
  }

  notServing(slot: number): NotServing {
    const { control } = this.slots;
    return { kind: 'not_serving', slot, state: control.state[slot] as SlotState, move: control.move[slot]! };
  }

  /** Returns the hash of all tables that are held in memory, except the slots. */
  migrationHash(): string {
    return digestText(this.#migrationHash);
  }

  stateHash(): string {
    return stateHashOf(this.slots.stateHash(), this.migrationHash(), this);
  }
}

/** Throws `UnsupportedFormatError`. Call it before loading: a higher level may have rows that would look corrupt. */
export function checkStoredLevel(engine: StateEngine, supportedLevel: number): void {
  const row = engine.get(META_KEY);
  const level = row === undefined ? FIRST_LEVEL : decodeMeta(row).level;
  if (level > supportedLevel) throw new UnsupportedFormatError(`feature level ${level}`);
}

/** Returns `fromMs` plus `durationMs`, capped to the range that rows can store. */
export const timeAfter = (durationMs: number, fromMs: number): number =>
  Math.min(fromMs + durationMs, Number.MAX_SAFE_INTEGER);

export const stateHashOf = (slots: string, migration: string, { revision, clockMs, level }: Meta): string =>
  `${slots}-${migration}-${revision}-${clockMs}-${level}`;

export interface Meta {
  readonly revision: number;
  readonly clockMs: number;
  readonly level: number;
}

function encodeMeta(meta: Meta): Buffer {
  const row = Buffer.allocUnsafe(META_BYTES);
  row[0] = FORMAT;
  row[5] = LAYOUT_VERSION;
  row[6] = meta.level;
  row.writeDoubleLE(meta.revision, 7);
  row.writeDoubleLE(meta.clockMs, 15);
  row.writeUInt32LE(crc32cOf(row, 5, row.length), 1);
  return row;
}

/** Throws `CorruptStateError` or `UnsupportedFormatError`. */
export function decodeMeta(row: Buffer): Meta {
  if (row[0] !== FORMAT) throw new CorruptStateError(`the meta row has format ${row[0]}, expected ${FORMAT}`);
  if (row.length < 7 || row.readUInt32LE(1) !== crc32cOf(row, 5, row.length)) {
    throw new CorruptStateError('checksum of the meta row does not match');
  }
  if (row[5] !== LAYOUT_VERSION) throw new UnsupportedFormatError(`data layout ${row[5]}`);
  // See `ByteReader.count` for `trunc`.
  return { revision: Math.trunc(row.readDoubleLE(7)), clockMs: row.readDoubleLE(15), level: row[6]! };
}
