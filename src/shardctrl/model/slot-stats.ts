/**
 * Per-slot key and byte counts, collected from shard leaders before planning. The snapshot is embedded in the `reshard`
 * command (as `figures`), so that every controller replica computes the same plan.
 */

import type { SlotStats } from './shard-port.ts';
import { intersectSlots, SLOT_COUNT, type SlotRanges, slotsOf } from './slot-ranges.ts';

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

const add = (a: number, b: number): number => a + b;

/** Indexes a snapshot by slot. */
export class SlotSizes {
  readonly unknown: SlotRanges;
  readonly #keys = new Float64Array(SLOT_COUNT);
  readonly #bytes = new Float64Array(SLOT_COUNT);

  constructor({ slots, keys, bytes, unknown }: SlotStatsSnapshot) {
    this.unknown = unknown;
    let i = 0;
    for (const [first, last] of slots) {
      const end = i + last - first + 1;
      this.#keys.set(keys.slice(i, end), first);
      this.#bytes.set(bytes.slice(i, end), first);
      i = end;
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
    for (const [first, last] of slots) {
      keys = this.#keys.subarray(first, last + 1).reduce(add, keys);
      bytes = this.#bytes.subarray(first, last + 1).reduce(add, bytes);
    }
    return { keys, bytes };
  }

  of(slot: number): DataSize {
    return { keys: this.#keys[slot]!, bytes: this.#bytes[slot]! };
  }
}
