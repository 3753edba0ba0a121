/** Splits a move into batches that are small enough for a short freeze and large enough to amortize round trips. */

import type { SlotStats } from '../model/shard-port.js';
import { eachSlot, type SlotRanges, slotsOf } from '../model/slot-ranges.js';
import type { DataSize } from '../model/slot-stats.js';

interface BatchLimits {
  readonly keys: number;
  readonly bytes: number;
  readonly slots: number;
}

/**
 * Takes the lowest slots that fit within the limits, and at least one. Slots without stats are empty. Each failure
 * halves the limits, since a smaller batch may fit within the pause limit.
 */
export function packBatch(
  slots: SlotRanges,
  stats: readonly SlotStats[],
  limits: BatchLimits,
  failures: number,
): SlotRanges {
  const sizes = new Map(stats.map((stat) => [stat.slot, stat]));
  const divisor = 2 ** Math.min(failures, 30);
  const left = { keys: limits.keys / divisor, bytes: limits.bytes / divisor, slots: limits.slots / divisor };
  const packed: number[] = [];
  for (const slot of eachSlot(slots)) {
    const size = sizes.get(slot);
    left.keys -= size?.keys ?? 0;
    left.bytes -= size?.bytes ?? 0;
    left.slots -= 1;
    if (packed.length > 0 && (left.keys < 0 || left.bytes < 0 || left.slots < 0)) break;
    packed.push(slot);
  }
  return slotsOf(packed);
}

/** The number of batches `packBatch` would produce if none failed. */
export function countBatches(slots: SlotRanges, sizeOf: (slot: number) => DataSize, limits: BatchLimits): number {
  let count = 0;
  let left = { keys: -1, bytes: -1, slots: -1 };
  for (const slot of eachSlot(slots)) {
    const { keys, bytes } = sizeOf(slot);
    left = { keys: left.keys - keys, bytes: left.bytes - bytes, slots: left.slots - 1 };
    if (left.keys >= 0 && left.bytes >= 0 && left.slots >= 0) continue;
    count++;
    left = { keys: limits.keys - keys, bytes: limits.bytes - bytes, slots: limits.slots - 1 };
  }
  return count;
}
