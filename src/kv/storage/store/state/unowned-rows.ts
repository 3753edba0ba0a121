/**
 * Tracks the rows that this replica still stores although they are no longer part of the shard's state. The marker row
 * is local: it is not hashed, and no result depends on it. A snapshot has both the marker and its rows, or neither.
 *
 *   marker := bytes:f64 history_end:f64 slots:2048    -- one bit per slot; framed by checked-row.ts
 */
import type { EngineRow, StateRows } from '../../../../raft/index.ts';
import { SLOT_COUNT, type SlotRanges } from '../../../../shardctrl/index.ts';
import { readCheckedRow, writeCheckedRow } from '../format/checked-row.ts';
import { historyKey, slotOfRow, Table, tableStart } from '../format/key-layout.ts';

const MARKER_KEY = tableStart(Table.Unowned);
const BITMAP_BYTES = SLOT_COUNT / 8;

/** An immutable set of rows: all rows of some slots, and the history rows numbered below `historyEnd`. */
export class RowSet {
  static readonly EMPTY: RowSet = new RowSet(new Uint8Array(BITMAP_BYTES), 0);
  readonly bitmap: Uint8Array;
  readonly historyEnd: number;
  readonly isEmpty: boolean;

  constructor(bitmap: Uint8Array, historyEnd: number) {
    this.bitmap = bitmap;
    this.historyEnd = historyEnd;
    this.isEmpty = historyEnd === 0 && bitmap.every((byte) => byte === 0);
  }

  hasSlot(slot: number): boolean {
    return ((this.bitmap[slot >> 3] ?? 0) & (1 << (slot & 7))) !== 0;
  }

  hasAnySlot(slots: SlotRanges): boolean {
    if (this.isEmpty) return false;
    for (const [first, last] of slots) {
      // Skips eight slots at a time where none is set.
      for (let slot = first; slot <= last; slot = this.bitmap[slot >> 3] === 0 ? (slot | 7) + 1 : slot + 1)
        if (this.hasSlot(slot)) return true;
    }
    return false;
  }

  hasRow(key: Buffer): boolean {
    if (this.isEmpty) return false;
    if (key[0] === Table.History) return key.length > 1 && key.compare(historyKey(this.historyEnd)) < 0;
    const slot = slotOfRow(key);
    return slot !== null && this.hasSlot(slot);
  }
}

export class UnownedRows {
  readonly #rows: StateRows;
  #marked = RowSet.EMPTY;
  #bytes = 0;
  /** Counts the deletions since the engine was last compacted. */
  #uncompacted = 0;

  constructor(rows: StateRows) {
    this.#rows = rows;
  }

  /** Throws `CorruptStateError`. */
  open(): void {
    const row = this.#rows.peek(MARKER_KEY);
    if (row === undefined) return;
    ({ marked: this.#marked, bytes: this.#bytes } = decodeMarker(row));
    this.#uncompacted = 1;
  }

  /** The rows to delete. A marked slot cannot be imported or served, so none of them can become live. */
  get marked(): RowSet {
    return this.#marked;
  }

  /** The size that the records had in the slot totals. It counts until their space is reclaimed. */
  get bytes(): number {
    return this.#bytes;
  }

  get phase(): 'deleting' | 'compacting' | null {
    if (!this.#marked.isEmpty) return 'deleting';
    return this.#uncompacted > 0 ? 'compacting' : null;
  }

  markSlots(slots: readonly number[], bytes: number): void {
    const bitmap = this.#marked.bitmap.slice();
    for (const slot of slots) bitmap[slot >> 3]! |= 1 << (slot & 7);
    this.#bytes += bytes;
    this.#store(new RowSet(bitmap, this.#marked.historyEnd));
  }

  /** Marks the history rows numbered below `end`, which a shard inherits from the source of its split. */
  markHistory(end: number): void {
    this.#store(new RowSet(this.#marked.bitmap, end));
  }

  /** Call once all rows of `deleted` are gone. */
  unmark(deleted: RowSet): void {
    const { bitmap, historyEnd } = this.#marked;
    const remaining = bitmap.map((byte, i) => byte & ~deleted.bitmap[i]!);
    this.#store(new RowSet(remaining, historyEnd > deleted.historyEnd ? historyEnd : 0));
    this.#uncompacted++;
  }

  /** Returns a function to call after the compaction. It deletes the marker, unless there is new work by then. */
  beginCompaction(): () => void {
    const covered = this.#uncompacted;
    return () => {
      if (this.#uncompacted !== covered || !this.#marked.isEmpty) return;
      this.#uncompacted = 0;
      this.#bytes = 0;
      this.#rows.delete(MARKER_KEY);
    };
  }

  #store(marked: RowSet): void {
    this.#marked = marked;
    const row = writeCheckedRow(MARKER_KEY, (out) => out.f64(this.#bytes).f64(marked.historyEnd).raw(marked.bitmap));
    this.#rows.put(MARKER_KEY, row);
  }
}

/** Throws `CorruptStateError`. */
export function decodeMarker(row: Buffer): { readonly marked: RowSet; readonly bytes: number } {
  const reader = readCheckedRow(MARKER_KEY, row, 'the marker of unowned rows');
  const bytes = reader.count('bytes');
  const historyEnd = reader.count('history end');
  return { bytes, marked: new RowSet(Uint8Array.from(reader.raw(BITMAP_BYTES, 'slots')), historyEnd) };
}

/** Implements `StateMachine.snapshotFilter`. The marker sorts before every row that it marks. */
export function replicatedRowFilter(): (row: EngineRow) => boolean {
  let unowned = RowSet.EMPTY;
  return ({ key, value }) => {
    if (key[0] !== Table.Unowned) return !unowned.hasRow(key);
    unowned = decodeMarker(value).marked;
    return false;
  };
}
