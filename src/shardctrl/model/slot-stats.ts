/**
 * Per-slot key and byte counts, collected from shard leaders before planning. The snapshot is embedded in the `reshard`
 * command (as `figures`), so that every controller replica computes the same plan.
 */

import type { SlotStats } from './shard-port.js';
import { eachSlot, intersectSlots, SLOT_COUNT, type SlotRanges, slotsOf } from './slot-ranges.js';

/** The quantities a reshard can equalize. */
export const SHARE_BY = ['slots', 'bytes', 'keys'] as const;
export type ShareBy = (typeof SHARE_BY)[number];

export interface SlotStatsSnapshot {
  /** Epoch of the map used to query the leaders. */
  readonly epoch: number;
  /** The non-empty slots. */
  readonly slots: SlotRanges;
  /** One number per slot in `slots`, in order. */
  readonly keys: readonly number[];
  readonly bytes: readonly number[];
  /** Slots of shards that did not report. */
  readonly unknown: SlotRanges;
}

export interface DataSize {
  readonly keys: number;
  readonly bytes: number;
}

/** `stats` lists each slot at most once, in any order. Other slots are empty unless they are `unknown`. */
export function snapshotSlotStats(epoch: number, stats: readonly SlotStats[], unknown: SlotRanges): SlotStatsSnapshot {
  const sorted = [...stats].sort((a, b) => a.slot - b.slot);
  return {
    epoch,
    slots: slotsOf(sorted.map(({ slot }) => slot)),
    keys: sorted.map(({ keys }) => keys),
    bytes: sorted.map(({ bytes }) => bytes),
    unknown,
  };
}

/** Indexes a snapshot by slot. */
export class SlotSizes {
  readonly unknown: SlotRanges;
  readonly #keys = new Float64Array(SLOT_COUNT);
  readonly #bytes = new Float64Array(SLOT_COUNT);

  constructor({ slots, keys, bytes, unknown }: SlotStatsSnapshot) {
    this.unknown = unknown;
    let i = 0;
    for (const slot of eachSlot(slots)) {
      this.#keys[slot] = keys[i] ?? 0;
      this.#bytes[slot] = bytes[i] ?? 0;
      i++;
    }
  }

  by(what: Exclude<ShareBy, 'slots'>): (slot: number) => number {
    const sizes = what === 'keys' ? this.#keys : this.#bytes;
    return (slot) => sizes[slot]!;
  }

  /** Returns null if any of the slots is unknown. */
  sum(slots: SlotRanges): DataSize | null {
    if (intersectSlots(slots, this.unknown).length > 0) return null;
    let [keys, bytes] = [0, 0];
    for (const slot of eachSlot(slots)) {
      keys += this.#keys[slot]!;
      bytes += this.#bytes[slot]!;
    }
    return { keys, bytes };
  }

  of(slot: number): DataSize {
    return { keys: this.#keys[slot]!, bytes: this.#bytes[slot]! };
  }
}
