/**
 * A copy of a replica's in-memory state at a checkpoint. Only the copy (about 1.2 MB) is made during apply; hashing
 * follows later, in slices.
 */

import { addSum, digestText } from '../../../api/format/digest.ts';
import { copySlotArrays, type SlotArrays } from '../format/slot-totals.ts';
import type { Eras } from '../state/departures.ts';
import { BLOCK_SLOTS, BLOCKS, type SlotControl } from '../state/slot-control.ts';
import { hashSlot } from '../state/slot-hash.ts';
import { type Meta, type StoreState, stateHashOf } from '../state/store-state.ts';
import type { RowSet } from '../state/unowned-rows.ts';
import type { ScanPace } from './each-row.ts';

export interface MemoryState {
  readonly index: number;
  readonly totals: SlotArrays;
  readonly control: SlotControl;
  /** The hash of the dirty keys, tombstones and receipts. */
  readonly migrationHash: string;
  readonly meta: Meta;
  readonly eras: Eras;
  /** Differs between replicas. */
  readonly unowned: RowSet;
}

export function copyMemoryState(state: StoreState, index: number): MemoryState {
  const { slots, revision, clockMs, level } = state;
  return {
    index,
    totals: copySlotArrays(slots),
    control: slots.control.copy(),
    migrationHash: state.migrationHash(),
    meta: { revision, clockMs, level },
    eras: state.departures.eras,
    unowned: state.unowned.marked,
  };
}

/** Computes `stateHash()` as of the checkpoint. Returns null if cancelled. */
export async function hashMemoryState(
  { control, totals, migrationHash, meta }: MemoryState,
  pace: ScanPace,
): Promise<string | null> {
  const hashes = new Uint32Array(BLOCKS * BLOCK_SLOTS * 4);
  const sum = new Uint32Array(4);
  for (let block = 0; block < BLOCKS; block++) {
    for (let slot = block * BLOCK_SLOTS; slot < (block + 1) * BLOCK_SLOTS; slot++) {
      hashSlot(control, totals, slot, hashes);
      addSum(sum, hashes, slot);
    }
    if (block % BLOCKS_PER_SLICE === 0 && !(await pace.afterPage({ rows: BLOCKS_PER_SLICE, bytes: 0 }))) return null;
  }
  return stateHashOf(digestText(sum), migrationHash, meta);
}

const BLOCKS_PER_SLICE = 8;
