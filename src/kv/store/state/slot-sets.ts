/** Slot sets made from the states of slots. */
import { SLOT_COUNT, type SlotRange, type SlotRanges } from '../../../shardctrl/index.js';

/** The slots whose state passes `test`. `states`: one for each slot. */
export function slotsWhere(states: Uint8Array, test: (state: number) => boolean): SlotRanges {
  const ranges: SlotRange[] = [];
  let first = -1;
  for (let slot = 0; slot < SLOT_COUNT; slot++) {
    // Slots move in ranges: most stand where the one before does.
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
