/** What the records of slots come to. */
import type { SlotRanges, SlotTotals } from '../../../shardctrl/index.js';
import { addSum, digestText } from './digest.js';

/** Sums of every slot as flat arrays. */
export interface SlotArrays {
  readonly keys: Float64Array;
  readonly bytes: Float64Array;
  readonly idempotency: Float64Array;
  /** Four 32-bit words a slot, the lowest first. */
  readonly digest: Uint32Array;
}

/** Of one slot. */
export interface RecordTotals {
  readonly keys: number;
  readonly bytes: number;
  readonly idempotency: number;
  /** Four 32-bit words, the lowest first. */
  readonly digest: Uint32Array;
}

/** Of several slots together. */
export function totalsOf(totals: SlotArrays, slots: SlotRanges): SlotTotals {
  const digest = new Uint32Array(4);
  let keys = 0;
  let bytes = 0;
  let idempotencyRecords = 0;
  for (const [first, last] of slots) {
    for (let slot = first; slot <= last; slot++) {
      keys += totals.keys[slot]!;
      bytes += totals.bytes[slot]!;
      idempotencyRecords += totals.idempotency[slot]!;
      addSum(digest, totals.digest, slot);
    }
  }
  return { keys, bytes, digest: digestText(digest), idempotencyRecords };
}
