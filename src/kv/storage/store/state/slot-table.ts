/**
 * Combines each slot's migration state (`SlotControl`) with its record totals (`TotalsTable`). Both are flat arrays in
 * memory, and changes are written once per engine batch.
 */
import type { StateEngine, StateRows } from '../../../../raft/index.ts';
import {
  type MoveId,
  type MoveOutcome,
  SLOT_COUNT,
  type SlotRanges,
  SlotState,
  type SlotTotals,
} from '../../../../shardctrl/index.ts';
import { CorruptStateError } from '../../../api/format/corrupt-state-error.ts';
import { addHash, addSum, digestText, subtractHash, subtractSum } from '../../../api/format/digest.ts';
import { controlKey, Table, tableStart } from '../format/key-layout.ts';
import { addTotals, asTotals, newSlotArrays } from '../format/slot-totals.ts';
import { DirtySlots } from './dirty-slots.ts';
import { BLOCK_SLOTS, BLOCKS, blockOf, FIELDS, SlotControl } from './slot-control.ts';
import { hashSlot } from './slot-hash.ts';
import { type JournalSize, TotalsTable } from './totals-table.ts';

/** The fields of a slot that a migration step changes. */
export interface SlotStep {
  readonly state?: SlotState;
  readonly outcome?: MoveOutcome;
  readonly move?: MoveId;
  readonly highestMove?: MoveId;
  readonly freezeRound?: number;
  readonly fencedRound?: number;
}

export class SlotTable {
  readonly control: SlotControl = new SlotControl();
  readonly #totals: TotalsTable;
  readonly keys: Float64Array;
  readonly bytes: Float64Array;
  readonly idempotency: Float64Array;
  /** Four 32-bit words per slot, least significant first. */
  readonly digest: Uint32Array;
  /** The sums over each block. With them, the cutover of thousands of slots takes no longer than that of a few. */
  readonly #blockTotals = newSlotArrays(BLOCKS);
  readonly #dirtyBlocks = new Set<number>();
  readonly #dirtyHashes = new DirtySlots();
  /** 1 for each block in which any slot may have changed since the last `stateHash`. */
  readonly #unhashedBlocks = new Uint8Array(BLOCKS);
  readonly #hashes = new Uint32Array(SLOT_COUNT * 4);
  readonly #hash = new Uint32Array(4);
  readonly #slotsInState = new Int32Array(Object.keys(SlotState).length);
  /** The number of slots that have each move as their `highestMove`. */
  readonly #moveRefCounts = new Map<MoveId, number>();

  constructor(journal?: JournalSize) {
    this.#totals = new TotalsTable(journal);
    this.keys = this.#totals.keys;
    this.bytes = this.#totals.bytes;
    this.idempotency = this.#totals.idempotency;
    this.digest = this.#totals.digest;
    this.#slotsInState[SlotState.None] = SLOT_COUNT;
    this.#moveRefCounts.set(0, SLOT_COUNT);
  }

  /** Loads the table. Rejects with `CorruptStateError`. */
  async open(engine: RowReader): Promise<void> {
    const [control, blocks, journal] = await Promise.all([
      tableRows(engine, Table.Control),
      tableRows(engine, Table.Totals),
      tableRows(engine, Table.TotalsJournal),
    ]);
    for (const { key, value } of control) {
      const fault = this.control.decodeBlock(key[1]!, value);
      if (fault !== null) throw new CorruptStateError(`${fault} (block ${key[1]})`);
    }
    for (const block of this.#totals.open(blocks, journal)) this.#sumBlock(block);
    this.#slotsInState.fill(0);
    this.#moveRefCounts.clear();
    this.control.eachRun(0, SLOT_COUNT, (first, end) => this.#countRun(first, end, 1));
    this.#unhashedBlocks.fill(1);
  }

  #sumBlock(block: number): void {
    const sum = addTotals(newSlotArrays(1), this, block * BLOCK_SLOTS, (block + 1) * BLOCK_SLOTS);
    for (const name of ['keys', 'bytes', 'idempotency'] as const) this.#blockTotals[name].set(sum[name], block);
    this.#blockTotals.digest.set(sum.digest, block * 4);
  }

  /** Adds a record to the totals. Its hash must be in `hash` (see digest.ts). */
  add(slot: number, bytes: number, isKey: boolean): void {
    addHash(this.digest, slot);
    addHash(this.#blockTotals.digest, blockOf(slot));
    this.#count(slot, bytes, isKey, 1);
  }

  /** Subtracts a record from the totals. Its hash must be in `hash`. */
  subtract(slot: number, bytes: number, isKey: boolean): void {
    subtractHash(this.digest, slot);
    subtractHash(this.#blockTotals.digest, blockOf(slot));
    this.#count(slot, -bytes, isKey, -1);
  }

  #count(slot: number, bytes: number, isKey: boolean, delta: 1 | -1): void {
    const counts = isKey ? this.keys : this.idempotency;
    counts[slot] = counts[slot]! + delta;
    this.bytes[slot] = this.bytes[slot]! + bytes;
    const sums = this.#blockTotals;
    (isKey ? sums.keys : sums.idempotency)[blockOf(slot)]! += delta;
    sums.bytes[blockOf(slot)]! += bytes;
    if (counts[slot]! < 0 || this.bytes[slot]! < 0)
      throw new CorruptStateError(`totals of slot ${slot} fell below zero`);
    this.#changed(slot);
  }

  #changed(slot: number): void {
    this.#totals.changed(slot);
    this.#dirtyHashes.add(slot);
  }

  /** Adds a run of equal slots to what is derived from `control`, or subtracts it. */
  #countRun(first: number, end: number, sign: 1 | -1): void {
    const state = this.control.state[first]!;
    const move = this.control.highestMove[first]!;
    const delta = sign * (end - first);
    this.#slotsInState[state]! += delta;
    const uses = (this.#moveRefCounts.get(move) ?? 0) + delta;
    if (uses > 0) this.#moveRefCounts.set(move, uses);
    else this.#moveRefCounts.delete(move);
  }

  /** The total over all slots. */
  get idempotencyRecords(): number {
    return this.#blockTotals.idempotency.reduce((sum, count) => sum + count, 0);
  }

  get totalBytes(): number {
    return this.#blockTotals.bytes.reduce((sum, bytes) => sum + bytes, 0);
  }

  countIn(state: SlotState): number {
    return this.#slotsInState[state]!;
  }

  isEmpty(slot: number): boolean {
    return this.#totals.isEmpty(slot);
  }

  /**
   * Applies a step to the slots `[first, end)`, which must be one run of `SlotControl.eachRun`. Returns the move that
   * thereby stopped being any slot's `highestMove`, or 0.
   */
  step(first: number, step: SlotStep, end: number = first + 1): MoveId {
    const before = this.control.highestMove[first]!;
    if ((step.highestMove ?? before) < before)
      throw new Error(`invariant: the highest move of slot ${first} fell from ${before} to ${step.highestMove}`);
    this.#countRun(first, end, -1);
    for (const name of FIELDS) if (step[name] !== undefined) this.control[name].fill(step[name], first, end);
    this.#countRun(first, end, 1);
    this.#dirtyBlocks.add(blockOf(first));
    this.#unhashedBlocks[blockOf(first)] = 1;
    return this.#moveRefCounts.has(before) ? 0 : before;
  }

  /** Zeroes the totals of `slots`. Returns those that had records, and the size of these. */
  clearTotals(slots: SlotRanges): { readonly filled: number[]; readonly bytes: number } {
    const filled = slots.flatMap(([first, last]) => this.#totals.filledIn(first, last + 1));
    const bytes = filled.reduce((sum, slot) => sum + this.bytes[slot]!, 0);
    for (const [first, last] of slots) this.#totals.zero(first, last + 1);
    for (const slot of filled) this.#changed(slot);
    for (const block of new Set(filled.map(blockOf))) this.#sumBlock(block);
    return { filled, bytes };
  }

  rangeTotals(slots: SlotRanges): SlotTotals {
    const sum = newSlotArrays(1);
    for (const [first, last] of slots) {
      const [firstBlock, endBlock] = [Math.ceil(first / BLOCK_SLOTS), blockOf(last + 1)];
      if (firstBlock > endBlock) addTotals(sum, this, first, last + 1);
      else {
        addTotals(sum, this, first, firstBlock * BLOCK_SLOTS);
        addTotals(sum, this.#blockTotals, firstBlock, endBlock);
        addTotals(sum, this, endBlock * BLOCK_SLOTS, last + 1);
      }
    }
    return asTotals(sum);
  }

  /** Writes the rows of all slots that changed since the last call. */
  write(rows: StateRows): void {
    this.#totals.write(rows);
    for (const block of this.#dirtyBlocks) rows.put(controlKey(block), this.control.encodeBlock(block));
    // V8 allocates a new table in the old generation even when it clears an empty set.
    if (this.#dirtyBlocks.size > 0) this.#dirtyBlocks.clear();
  }

  /** Returns the hash of all slots, rehashing only those that changed since the last call. */
  stateHash(): string {
    for (const [block, isUnhashed] of this.#unhashedBlocks.entries()) {
      if (isUnhashed) for (let i = 0; i < BLOCK_SLOTS; i++) this.#dirtyHashes.add(block * BLOCK_SLOTS + i);
    }
    this.#unhashedBlocks.fill(0);
    for (const slot of this.#dirtyHashes.list) {
      subtractSum(this.#hash, this.#hashes, slot);
      hashSlot(this.control, this.#totals, slot, this.#hashes);
      addSum(this.#hash, this.#hashes, slot);
    }
    this.#dirtyHashes.clear();
    return digestText(this.#hash);
  }
}

/** An engine or an engine snapshot. */
export type RowReader = Pick<StateEngine, 'range'>;

export const tableRows = (engine: RowReader, table: number): ReturnType<StateEngine['range']> =>
  engine.range({ gte: tableStart(table), lt: tableStart(table + 1) });
