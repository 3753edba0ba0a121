/** Decides whether a shard is due for an automatic split. */
import { eachSlot, type SlotRanges } from '../model/slot-ranges.ts';

/** A split must take off this share of the limit. Otherwise one huge slot would shed ever smaller shards. */
const MIN_SPLIT_SHARE = 1 / 4;

interface Oversized {
  readonly bytes: number;
  /** False if nearly all data is in `largestSlot`. */
  readonly isSplittable: boolean;
  readonly largestSlot: number;
}

/** Returns null if the slots hold at most `limitBytes`. */
export function checkSize(slots: SlotRanges, bytesOf: (slot: number) => number, limitBytes: number): Oversized | null {
  let bytes = 0;
  let largestSlot = slots[0]?.[0] ?? 0;
  for (const slot of eachSlot(slots)) {
    bytes += bytesOf(slot);
    if (bytesOf(slot) > bytesOf(largestSlot)) largestSlot = slot;
  }
  if (bytes <= limitBytes) return null;
  return { bytes, largestSlot, isSplittable: bytes - bytesOf(largestSlot) >= MIN_SPLIT_SHARE * limitBytes };
}
