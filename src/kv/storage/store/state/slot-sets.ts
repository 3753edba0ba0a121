/** Selects slot ranges by slot state. */
import { SLOT_COUNT, type SlotRange, type SlotRanges } from '../../../../shardctrl/index.ts';

/** Returns the slots whose entry in `states` passes `test`. */
export function slotsWhere(states: Uint8Array, test: (state: number) => boolean): SlotRanges {
  const ranges: SlotRange[] = [];
  let first = -1;
  for (let slot = 0; slot < SLOT_COUNT; slot++) {
    // Slots move in ranges, so most have the same state as their predecessor.
    if (slot > 0 && states[slot] === states[slot - 1]) continue;
    if (test(states[slot]!)) {
      if (first === -1) first = slot;
    } else if (first !== -1) {
      ranges.push([first, slot - 1]);
      first = -1;
    }
  }
  if (first !== -1) ranges.push([first, SLOT_COUNT - 1]);
  return ranges;
}
