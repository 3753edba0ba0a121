/**
 * The migration state of every slot, stored run-length encoded in blocks of 256 slots. Slots move in ranges, so
 * freezing half of all slots writes about 32 short rows instead of 8,192.
 *
 *   row := version:u8=1 crc:u32 run*
 *   run := count:u16 state:u8 outcome:u8 move:f64 highest_move:f64 freeze_round:f64 fenced_round:f64
 *
 * `crc` is the CRC32C of the block number and the runs. A block that never changed has no row.
 */

import { crc32cOf } from '../../../../crc.ts';
import { MoveOutcome, SLOT_COUNT, type SlotRanges, SlotState } from '../../../../shardctrl/index.ts';
import { slotsWhere } from './slot-sets.ts';

export const BLOCK_SLOTS = 256;
export const BLOCKS: number = SLOT_COUNT / BLOCK_SLOTS;

const FORMAT = 1;
const RUN_BYTES = 36;
const HEAD_BYTES = 5;
export const FIELDS = ['state', 'outcome', 'move', 'highestMove', 'freezeRound', 'fencedRound'] as const;

export const blockOf = (slot: number): number => Math.floor(slot / BLOCK_SLOTS);

const isServed = (state: number): boolean => state === SlotState.Own || state === SlotState.Exporting;

export class SlotControl {
  readonly state: Uint8Array = new Uint8Array(SLOT_COUNT);
  readonly outcome: Uint8Array = new Uint8Array(SLOT_COUNT);
  /** The current move, or 0. */
  readonly move: Float64Array = new Float64Array(SLOT_COUNT);
  /** The highest move id seen. Fences the commands of older moves. */
  readonly highestMove: Float64Array = new Float64Array(SLOT_COUNT);
  /** On the source, the round of the move's latest freeze. */
  readonly freezeRound: Float64Array = new Float64Array(SLOT_COUNT);
  /** On the destination, the highest round that can no longer be installed. */
  readonly fencedRound: Float64Array = new Float64Array(SLOT_COUNT);

  serves(slot: number): boolean {
    return isServed(this.state[slot]!);
  }

  served(): SlotRanges {
    return slotsWhere(this.state, isServed);
  }

  /**
   * Calls `visit` for each run of equal slots in `[first, end)`. Runs end at block boundaries. `visit` may change the
   * run that it is given.
   */
  eachRun(first: number, end: number, visit: (first: number, end: number) => void): void {
    const isOneRun = this.#isUniform(first, end);
    for (let slot = first; slot < end;) {
      const limit = Math.min(end, (blockOf(slot) + 1) * BLOCK_SLOTS);
      let next = slot + 1;
      if (isOneRun || this.#isUniform(slot, limit)) next = limit;
      while (next < limit && this.slotEquals(this, slot, next)) next++;
      visit(slot, next);
      slot = next;
    }
  }

  /**
   * True if all slots in `[first, end)` are equal. Each array is compared natively with itself, shifted by one slot,
   * because this runs too rarely for V8 to optimize a loop.
   */
  #isUniform(first: number, end: number): boolean {
    if (end - first < 2) return true;
    return FIELDS.every((name) => {
      const { buffer, BYTES_PER_ELEMENT: size } = this[name];
      const bytesFrom = (slot: number): Uint8Array => new Uint8Array(buffer, slot * size, (end - first - 1) * size);
      return Buffer.compare(bytesFrom(first), bytesFrom(first + 1)) === 0;
    });
  }

  copy(): SlotControl {
    const copy = new SlotControl();
    for (const name of FIELDS) copy[name].set(this[name]);
    return copy;
  }

  slotEquals(other: SlotControl, slot: number, otherSlot = slot): boolean {
    return (
      this.state[slot] === other.state[otherSlot] &&
      this.outcome[slot] === other.outcome[otherSlot] &&
      this.move[slot] === other.move[otherSlot] &&
      this.highestMove[slot] === other.highestMove[otherSlot] &&
      this.freezeRound[slot] === other.freezeRound[otherSlot] &&
      this.fencedRound[slot] === other.fencedRound[otherSlot]
    );
  }

  /** True if no move has touched the slot. */
  isUnmoved(slot: number): boolean {
    return (
      this.outcome[slot] === 0 &&
      this.move[slot] === 0 &&
      this.highestMove[slot] === 0 &&
      this.freezeRound[slot] === 0 &&
      this.fencedRound[slot] === 0
    );
  }

  encodeBlock(block: number): Buffer {
    const row = Buffer.allocUnsafe(HEAD_BYTES + RUN_BYTES * BLOCK_SLOTS);
    let at = HEAD_BYTES;
    this.eachRun(block * BLOCK_SLOTS, (block + 1) * BLOCK_SLOTS, (slot, next) => {
      row.writeUInt16LE(next - slot, at);
      row[at + 2] = this.state[slot]!;
      row[at + 3] = this.outcome[slot]!;
      row.writeDoubleLE(this.move[slot]!, at + 4);
      row.writeDoubleLE(this.highestMove[slot]!, at + 12);
      row.writeDoubleLE(this.freezeRound[slot]!, at + 20);
      row.writeDoubleLE(this.fencedRound[slot]!, at + 28);
      at += RUN_BYTES;
    });
    row[0] = FORMAT;
    row.writeUInt32LE(checksum(block, row, at), 1);
    return Buffer.from(row.subarray(0, at));
  }

  /** Loads a row. Returns a description of its corruption, or null. */
  decodeBlock(block: number, row: Buffer): string | null {
    return readBlock(block, row, (first, end, at) => {
      this.state.fill(row[at + 2]!, first, end);
      this.outcome.fill(row[at + 3]!, first, end);
      this.move.fill(row.readDoubleLE(at + 4), first, end);
      this.highestMove.fill(row.readDoubleLE(at + 12), first, end);
      this.freezeRound.fill(row.readDoubleLE(at + 20), first, end);
      this.fencedRound.fill(row.readDoubleLE(at + 28), first, end);
    });
  }
}

/** Calls `served` for each served range in a row. Returns a description of the row's corruption, or null. */
export function servedInBlock(
  block: number,
  row: Buffer,
  served: (first: number, last: number) => void,
): string | null {
  return readBlock(block, row, (first, end, at) => {
    if (isServed(row[at + 2]!)) served(first, end - 1);
  });
}

/** Calls `run` with the slots `[first, end)` and the byte offset of each run. */
function readBlock(block: number, row: Buffer, run: (first: number, end: number, at: number) => void): string | null {
  if (row[0] !== FORMAT) return `slot state format ${row[0]}, expected ${FORMAT}`;
  if (row.length < HEAD_BYTES || (row.length - HEAD_BYTES) % RUN_BYTES !== 0) return 'slot state has the wrong length';
  if (row.readUInt32LE(1) !== checksum(block, row, row.length)) return 'checksum of the slot state does not match';
  const end = (block + 1) * BLOCK_SLOTS;
  let slot = block * BLOCK_SLOTS;
  for (let at = HEAD_BYTES; at < row.length; at += RUN_BYTES) {
    const next = slot + row.readUInt16LE(at);
    if (next > end || row[at + 2]! > SlotState.Importing || row[at + 3]! > MoveOutcome.Given)
      return 'slot state is not valid';
    run(slot, next, at);
    slot = next;
  }
  return slot === end ? null : 'slot state does not cover all slots';
}

function checksum(block: number, row: Buffer, end: number): number {
  return crc32cOf(row, HEAD_BYTES, end, crc32cOf(Uint8Array.of(block), 0, 1));
}
