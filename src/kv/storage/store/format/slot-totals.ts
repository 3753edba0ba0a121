/** Slot totals: the number of keys, idempotency records and bytes in a slot, and the digest of its records. */
import { SLOT_COUNT, type SlotRanges, type SlotTotals } from '../../../../shardctrl/index.ts';
import { addSum, digestText } from '../../../api/format/digest.ts';

/** The totals of all slots, indexed by slot. */
export interface SlotArrays {
  readonly keys: Float64Array;
  readonly bytes: Float64Array;
  readonly idempotency: Float64Array;
  /** Four 32-bit words per slot, least significant first. */
  readonly digest: Uint32Array;
}

export const newSlotArrays = (length = SLOT_COUNT): SlotArrays => ({
  keys: new Float64Array(length),
  bytes: new Float64Array(length),
  idempotency: new Float64Array(length),
  digest: new Uint32Array(length * 4),
});

export const copySlotArrays = ({ keys, bytes, idempotency, digest }: SlotArrays): SlotArrays => ({
  keys: keys.slice(),
  bytes: bytes.slice(),
  idempotency: idempotency.slice(),
  digest: digest.slice(),
});

/** Adds the entries `[first, end)` of `totals` to `sum`, which has one entry. */
export function addTotals(sum: SlotArrays, totals: SlotArrays, first: number, end: number): SlotArrays {
  for (let at = first; at < end; at++) {
    sum.keys[0]! += totals.keys[at]!;
    sum.bytes[0]! += totals.bytes[at]!;
    sum.idempotency[0]! += totals.idempotency[at]!;
    addSum(sum.digest, totals.digest, at);
  }
  return sum;
}

export const asTotals = ({ keys, bytes, idempotency, digest }: SlotArrays): SlotTotals => ({
  keys: keys[0]!,
  bytes: bytes[0]!,
  digest: digestText(digest),
  idempotencyRecords: idempotency[0]!,
});

/** Adds up the totals of `slots` into arrays with one entry. */
export const sumSlots = (totals: SlotArrays, slots: SlotRanges): SlotArrays =>
  slots.reduce((sum, [first, last]) => addTotals(sum, totals, first, last + 1), newSlotArrays(1));

/** Adds up the totals of `slots`. */
export const totalsOf = (totals: SlotArrays, slots: SlotRanges): SlotTotals => asTotals(sumSlots(totals, slots));
