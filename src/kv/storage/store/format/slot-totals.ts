/** Slot totals: the number of keys, idempotency records and bytes in a slot, and the digest of its records. */
import type { SlotRanges, SlotTotals } from '../../../../shardctrl/index.js';
import { addSum, digestText } from '../../../api/format/digest.js';

/** The totals of all slots, indexed by slot. */
export interface SlotArrays {
  readonly keys: Float64Array;
  readonly bytes: Float64Array;
  readonly idempotency: Float64Array;
  /** Four 32-bit words per slot, least significant first. */
  readonly digest: Uint32Array;
}

/** Adds up the totals of `slots`. */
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
