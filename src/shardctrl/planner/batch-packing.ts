/**
 * Splits a move into batches. Small batches keep a plan responsive. Where there is much data, a wide batch takes their
 * place, so that one scan of the source and one cutover serve many slots.
 */

import type { DriverSettings } from '../model/driver-settings.ts';
import type { PlanLimits } from '../model/plan.ts';
import { eachSlot, type SlotRanges, slotsOf, subtractSlots } from '../model/slot-ranges.ts';
import type { DataSize } from '../model/slot-stats.ts';

export type BatchSizes = Pick<DriverSettings, 'batchKeys' | 'batchBytes' | 'batchSlots'> & {
  readonly wideBatch: BatchLimits | null;
};
type BatchLimits = DriverSettings['wideBatch'];
type SizeOf = (slot: number) => DataSize | undefined;

/** A wide batch is used if it reaches this share of its limit on keys or bytes. */
const MIN_WIDE_SHARE = 1 / 8;

/** The share of its limits that a wide batch may use while clients slow the copy. */
const THROTTLED_WIDE_SHARE = 1 / 8;

/**
 * A slow batch collects dirty keys for long, which forces the copy to go faster, and it delays a pause of the plan.
 * Under a rate limit, a wide batch would not even save time.
 * @param hasClients whether the nodes' throttles are limiting background work
 */
export function batchSizesFor(
  sizes: BatchSizes,
  { maxRate, fast }: Partial<Pick<PlanLimits, 'maxRate' | 'fast'>>,
  hasClients: boolean,
): BatchSizes {
  const { wideBatch } = sizes;
  if (wideBatch === null || typeof maxRate === 'number') return { ...sizes, wideBatch: null };
  if (fast || !hasClients) return sizes;
  const { keys, bytes, slots } = wideBatch;
  return { ...sizes, wideBatch: { keys: THROTTLED_WIDE_SHARE * keys, bytes: THROTTLED_WIDE_SHARE * bytes, slots } };
}

/**
 * Takes the lowest slots that fit within the limits, and at least one. Each failure halves the limits, since a smaller
 * batch has fewer dirty keys.
 */
export function packBatch(slots: SlotRanges, sizeOf: SizeOf, sizes: BatchSizes, failures: number): SlotRanges {
  const { batchKeys, batchBytes, batchSlots, wideBatch } = sizes;
  const scale = 2 ** -failures;
  if (wideBatch !== null) {
    const { packed, keys, bytes } = fill(slots, sizeOf, wideBatch, scale);
    if (Math.max(keys / wideBatch.keys, bytes / wideBatch.bytes) >= MIN_WIDE_SHARE) return slotsOf(packed);
  }
  return slotsOf(fill(slots, sizeOf, { keys: batchKeys, bytes: batchBytes, slots: batchSlots }, scale).packed);
}

function fill(slots: SlotRanges, sizeOf: SizeOf, limits: BatchLimits, scale: number) {
  const batch = { packed: [] as number[], keys: 0, bytes: 0 };
  for (const slot of eachSlot(slots)) {
    const size = sizeOf(slot);
    const keys = batch.keys + (size?.keys ?? 0);
    const bytes = batch.bytes + (size?.bytes ?? 0);
    const count = batch.packed.length + 1;
    if (count > 1 && (keys > scale * limits.keys || bytes > scale * limits.bytes || count > scale * limits.slots))
      break;
    batch.packed.push(slot);
    batch.keys = keys;
    batch.bytes = bytes;
  }
  return batch;
}

/** The number of batches if none fails. */
export function countBatches(slots: SlotRanges, sizeOf: SizeOf, sizes: BatchSizes): number {
  let count = 0;
  for (let left = slots; left.length > 0; count++) left = subtractSlots(left, packBatch(left, sizeOf, sizes, 0));
  return count;
}
