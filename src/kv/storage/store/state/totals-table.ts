/**
 * Persists the counters and digest of each slot, as blocks of slots plus a journal of later changes.
 *
 *   block row   (0x03 block:u8)     := version:u8=2 crc:u32 entry*       its slots that have records
 *   journal row (0x05 number:u64)   := version:u8=2 crc:u32 entry*       up to 64 slots
 *   entry := slot:u16 keys:f64 bytes:f64 idempotency:f64 digest:16       little-endian
 *
 * `crc` is the CRC32C of the row key and the entries. Entries hold absolute values, and the latest journal entry wins.
 *
 * Consecutive writes mostly hit different slots, so a row per slot would double the rows that a small write produces.
 * With the journal many writes share a row, and blocks are rewritten once in thousands of writes.
 */

import { crc32cOf } from '../../../../crc.ts';
import type { EngineRow, StateRows } from '../../../../raft/index.ts';
import { SLOT_COUNT } from '../../../../shardctrl/index.ts';
import { CorruptStateError } from '../../../api/format/corrupt-state-error.ts';
import { journalKey, numberOfJournal, totalsKey } from '../format/key-layout.ts';
import type { SlotArrays } from '../format/slot-totals.ts';
import { DirtySlots } from './dirty-slots.ts';
import { BLOCK_SLOTS, BLOCKS, blockOf } from './slot-control.ts';

const FORMAT = 2;
const HEAD_BYTES = 5;
const ENTRY_BYTES = 42;

export interface JournalSize {
  /** Entries per row, up to 255. Keep it small: the last row is rewritten in every engine batch until it is full. */
  readonly entries: number;
  /** The journal is merged into the blocks when it has this many rows. */
  readonly rows: number;
}
/** At most 1.4 MB to read at open, and under 25 bytes of block writes per change. */
const JOURNAL: JournalSize = { entries: 64, rows: 512 };

export class TotalsTable {
  readonly keys: Float64Array = new Float64Array(SLOT_COUNT);
  readonly bytes: Float64Array = new Float64Array(SLOT_COUNT);
  readonly idempotency: Float64Array = new Float64Array(SLOT_COUNT);
  /** Four 32-bit words per slot, least significant first. */
  readonly digest: Uint32Array = new Uint32Array(SLOT_COUNT * 4);
  readonly #dirty = new DirtySlots();
  /** 1 for each block whose stored row is out of date. */
  readonly #staleBlocks = new Uint8Array(BLOCKS);
  readonly #journal: JournalSize;
  readonly #tail: Uint8Array;
  readonly #tailView: DataView;
  readonly #tailSlots: number[] = [];
  /** The 1-based position of each slot's entry in the last journal row, or 0. */
  readonly #positionInTail = new Uint8Array(SLOT_COUNT);
  /** The numbers of the first and last journal rows. */
  #first = 1;
  #tailNumber = 1;

  constructor(journal: JournalSize = JOURNAL) {
    this.#journal = journal;
    this.#tail = new Uint8Array(journal.entries * ENTRY_BYTES);
    this.#tailView = new DataView(this.#tail.buffer);
  }

  /** Loads the rows of both tables, given in key order. Returns the blocks that have entries. Throws `CorruptStateError`. */
  open(blocks: readonly EngineRow[], journal: readonly EngineRow[]): number[] {
    // Newest first, so that each slot is decoded only once.
    const loaded = new Uint8Array(SLOT_COUNT);
    for (const row of journal.toReversed()) this.#read(row, loaded);
    const loadedBlocks = (): number[] =>
      [...this.#staleBlocks.keys()].filter((block) =>
        loaded.subarray(block * BLOCK_SLOTS, (block + 1) * BLOCK_SLOTS).includes(1),
      );
    for (const block of loadedBlocks()) this.#staleBlocks[block] = 1;
    for (const row of blocks) this.#read(row, loaded);
    if (journal.length > 0) {
      this.#first = numberOfJournal(journal[0]!.key);
      this.#tailNumber = numberOfJournal(journal.at(-1)!.key) + 1;
    }
    return loadedBlocks();
  }

  isEmpty(slot: number): boolean {
    return this.keys[slot] === 0 && this.idempotency[slot] === 0;
  }

  /** Returns the slots in `[first, end)` that have records. */
  filledIn(first: number, end: number): number[] {
    const { keys, idempotency } = this;
    const filled: number[] = [];
    for (let slot = first; slot < end; slot++) if (keys[slot] !== 0 || idempotency[slot] !== 0) filled.push(slot);
    return filled;
  }

  /** Zeroes the slots `[first, end)` in memory. */
  zero(first: number, end: number): void {
    for (const counts of [this.keys, this.bytes, this.idempotency]) counts.fill(0, first, end);
    this.digest.fill(0, first * 4, end * 4);
  }

  /** Takes over the slots `[first, end)` of `totals`. They are stored by the next `mergeJournal`. */
  adopt(totals: SlotArrays, first: number, end: number): void {
    for (const name of ['keys', 'bytes', 'idempotency'] as const)
      this[name].set(totals[name].subarray(first, end), first);
    this.digest.set(totals.digest.subarray(first * 4, end * 4), first * 4);
    this.#staleBlocks.fill(1, blockOf(first), blockOf(end - 1) + 1);
  }

  changed(slot: number): void {
    this.#staleBlocks[blockOf(slot)] = 1;
    this.#dirty.add(slot);
  }

  /** Writes what changed since the last call. */
  write(rows: StateRows): void {
    if (this.#dirty.list.length === 0) return;
    for (const slot of this.#dirty.list) {
      if (this.#positionInTail[slot] === 0) {
        if (this.#tailSlots.length === this.#journal.entries) this.#endTail(rows);
        this.#positionInTail[slot] = this.#tailSlots.push(slot);
      }
      this.#encode(this.#tailView, (this.#positionInTail[slot]! - 1) * ENTRY_BYTES, slot);
    }
    this.#dirty.clear();
    this.#writeTail(rows);
    if (this.#tailNumber - this.#first >= this.#journal.rows) this.mergeJournal(rows);
  }

  #writeTail(rows: StateRows): void {
    const key = journalKey(this.#tailNumber);
    rows.put(key, withChecksum(key, this.#tail.subarray(0, this.#tailSlots.length * ENTRY_BYTES)));
  }

  #endTail(rows: StateRows): void {
    this.#writeTail(rows);
    this.#tailNumber++;
    this.#clearTail();
  }

  #clearTail(): void {
    for (const slot of this.#tailSlots) this.#positionInTail[slot] = 0;
    this.#tailSlots.length = 0;
  }

  /** Rewrites the stale blocks and clears the journal. */
  mergeJournal(rows: StateRows): void {
    for (let block = 0; block < BLOCKS; block++) if (this.#staleBlocks[block] === 1) this.#writeBlock(rows, block);
    this.#staleBlocks.fill(0);
    for (let number = this.#first; number <= this.#tailNumber; number++) rows.delete(journalKey(number));
    this.#clearTail();
    this.#first = ++this.#tailNumber;
  }

  #writeBlock(rows: StateRows, block: number): void {
    const entries = new Uint8Array(BLOCK_SLOTS * ENTRY_BYTES);
    const view = new DataView(entries.buffer);
    let at = 0;
    for (const slot of this.filledIn(block * BLOCK_SLOTS, (block + 1) * BLOCK_SLOTS)) {
      this.#encode(view, at, slot);
      at += ENTRY_BYTES;
    }
    const key = totalsKey(block);
    if (at === 0) rows.delete(key);
    else rows.put(key, withChecksum(key, entries.subarray(0, at)));
  }

  #encode(view: DataView, at: number, slot: number): void {
    view.setUint16(at, slot, true);
    view.setFloat64(at + 2, this.keys[slot]!, true);
    view.setFloat64(at + 10, this.bytes[slot]!, true);
    view.setFloat64(at + 18, this.idempotency[slot]!, true);
    for (let i = 0; i < 4; i++) view.setUint32(at + 26 + i * 4, this.digest[slot * 4 + i]!, true);
  }

  /** Loads the slots of a row that are not `loaded` yet. A row has at most one entry for each slot. */
  #read({ key, value: row }: EngineRow, loaded: Uint8Array): void {
    const fault = totalsFault(key, row);
    if (fault !== null) throw new CorruptStateError(fault);
    const view = new DataView(row.buffer, row.byteOffset, row.length);
    for (let at = HEAD_BYTES; at < row.length; at += ENTRY_BYTES) {
      const slot = view.getUint16(at, true);
      if (loaded[slot] === 1) continue;
      loaded[slot] = 1;
      this.keys[slot] = view.getFloat64(at + 2, true);
      this.bytes[slot] = view.getFloat64(at + 10, true);
      this.idempotency[slot] = view.getFloat64(at + 18, true);
      for (let i = 0; i < 4; i++) this.digest[slot * 4 + i] = view.getUint32(at + 26 + i * 4, true);
    }
  }
}

const checksum = (key: Buffer, row: Buffer): number =>
  crc32cOf(row, HEAD_BYTES, row.length, crc32cOf(key, 0, key.length));

function withChecksum(key: Buffer, entries: Uint8Array): Buffer {
  const row = Buffer.allocUnsafe(HEAD_BYTES + entries.length);
  row[0] = FORMAT;
  row.set(entries, HEAD_BYTES);
  row.writeUInt32LE(checksum(key, row), 1);
  return row;
}

/** Describes the corruption in a block or journal row, or returns null if it is intact. */
export function totalsFault(key: Buffer, row: Buffer): string | null {
  if (row[0] !== FORMAT) return `slot totals have format ${row[0]}, expected ${FORMAT}`;
  const valid =
    row.length > HEAD_BYTES &&
    (row.length - HEAD_BYTES) % ENTRY_BYTES === 0 &&
    row.readUInt32LE(1) === checksum(key, row);
  return valid ? null : `checksum of the slot totals (row ${key.toString('hex')}) does not match`;
}
