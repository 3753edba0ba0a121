/**
 * Deletes a replica's unowned rows, a page at a time and between apply rounds. A pass covers the rows that were marked
 * when it began, and unmarks them last. A pass that a crash interrupts is therefore repeated.
 */
import type { EngineRow, ViewableRows, Work } from '../../../../raft/index.ts';
import { ALL_SLOTS, filterSlots, type SlotRanges, slotsOf } from '../../../../shardctrl/index.ts';
import {
  historyKey,
  idempotencyStart,
  keyAfter,
  keyOfSlotIndex,
  recordKey,
  slotIndexKey,
  Table,
  tableStart,
} from '../format/key-layout.ts';
import { SLOT_INDEX_ROWS } from '../state/record-table.ts';
import type { StoreState } from '../state/store-state.ts';
import type { RowSet } from '../state/unowned-rows.ts';
import type { RowRange } from './record-export.ts';

const UNTHROTTLED_STEP: Work = { rows: 2_048, bytes: 1024 * 1024 };
/** Several pages share a write to the engine, which costs as much as some hundreds of rows. */
const ROWS_PER_WRITE = 2_048;

interface Pass {
  readonly unowned: RowSet;
  /** What is left to read: for each table, its ranges in ascending order. */
  readonly tables: RowRange[][];
}

export class RowSweeper {
  readonly #state: StoreState;
  readonly #rows: ViewableRows;
  #pass: Pass | null = null;
  #step: Promise<Work> | null = null;
  #unwrittenRows = 0;

  constructor(state: StoreState, rows: ViewableRows) {
    this.#state = state;
    this.#rows = rows;
  }

  get isInPass(): boolean {
    return this.#pass !== null;
  }

  /**
   * Reads up to `limit`, or joins the step in progress, and returns the work done. Call it only while rows are marked.
   * Rejects if the engine fails or the state is closed.
   */
  step(limit: Work): Promise<Work> {
    // Starts asynchronously, because the applier calls during a round.
    this.#step ??= Promise.resolve()
      .then(() => this.#sweep(limit))
      .finally(() => {
        this.#step = null;
      });
    return this.#step;
  }

  /** Returns null if the slots have no unowned rows, and otherwise takes a step without waiting for the throttle. */
  stepIfMarked(slots: SlotRanges): Promise<void> | null {
    return this.#state.unowned.marked.hasAnySlot(slots) ? this.step(UNTHROTTLED_STEP).then(() => undefined) : null;
  }

  /** Runs `compact`, which returns false if the space could not be freed yet, and records and returns the result. */
  async compactWith(compact: () => Promise<boolean>): Promise<boolean> {
    const finish = this.#state.unowned.beginCompaction();
    await this.#rows.writeNow();
    if (!(await compact())) return false;
    finish();
    await this.#rows.writeNow();
    return true;
  }

  async #sweep(limit: Work): Promise<Work> {
    this.#pass ??= await this.#beginPass();
    const pass = this.#pass;
    const page = await this.#readPage(pass, limit);
    const keys = unownedKeys(pass.unowned, page);
    for (const key of keys) this.#rows.delete(key);
    if (pass.tables.length === 0) {
      this.#state.unowned.unmark(pass.unowned);
      this.#pass = null;
    }
    this.#unwrittenRows += keys.length;
    if (this.#unwrittenRows >= ROWS_PER_WRITE || this.#pass === null) {
      this.#unwrittenRows = 0;
      await this.#rows.writeNow();
    }
    const bytes = page.reduce((sum, { key, value }) => sum + key.length + value.length, 0);
    return { rows: page.length + keys.length, bytes };
  }

  async #beginPass(): Promise<Pass> {
    const unowned = this.#state.unowned.marked;
    // The scan sees only rows that have reached the engine.
    await this.#rows.writeNow();
    const slots = slotsOf(filterSlots(ALL_SLOTS, (slot) => unowned.hasSlot(slot)));
    const whole = (table: Table): RowRange[] => [{ gte: tableStart(table), lt: tableStart(table + 1) }];
    const bySlot = (startOf: (slot: number) => Buffer): RowRange[] =>
      slots.map(([first, last]) => ({ gte: startOf(first), lt: startOf(last + 1) }));
    const tables = [
      // Each record is deleted with its index row, without being read.
      bySlot(slotIndexKey),
      bySlot(idempotencyStart),
      whole(Table.KeyExpiry),
      whole(Table.ConsumerIndex),
      unowned.historyEnd > 0 ? [{ gte: historyKey(0), lt: historyKey(unowned.historyEnd) }] : [],
    ];
    return { unowned, tables: tables.filter((ranges) => ranges.length > 0) };
  }

  /** A page may span several ranges, since there can be thousands of short ones. */
  async #readPage({ tables }: Pass, { rows, bytes: maxBytes }: Work): Promise<EngineRow[]> {
    const ranges = tables[0]!;
    const { gte } = ranges[0]!;
    // The other tables' values are read although they are not needed, so that large ones count towards `maxBytes`.
    const keysOnly = gte[0] === Table.SlotIndex && SLOT_INDEX_ROWS;
    // Most rows that are read cause two deletions.
    const limit = Math.ceil(rows / 2);
    const page = await this.#state.engine.range({ ...keysOnly, gte, lt: ranges.at(-1)!.lt, limit, maxBytes });
    const next = page.length === 0 ? ranges.at(-1)!.lt : keyAfter(page.at(-1)!.key);
    while (ranges.length > 0 && ranges[0]!.lt.compare(next) <= 0) ranges.shift();
    const [range] = ranges;
    if (range === undefined) tables.shift();
    else if (range.gte.compare(next) < 0) range.gte = next;
    return page;
  }
}

/** Tests every key itself, so that not even a corrupt index row can cause the deletion of a live record. */
function unownedKeys(unowned: RowSet, page: readonly EngineRow[]): Buffer[] {
  const keys = page.map(({ key }) => key);
  const records = keys.filter((key) => key[0] === Table.SlotIndex).map((key) => recordKey(keyOfSlotIndex(key)));
  return [...records, ...keys].filter((key) => unowned.hasRow(key));
}
