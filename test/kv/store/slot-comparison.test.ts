/** F30: whatever differs in a slot shows where replicas are compared with each other, and a view with what was kept at its mark. */
import { expect, it } from 'vitest';
import { SlotControl } from '../../../src/kv/store/state/slot-control.js';
import { SlotTable } from '../../../src/kv/store/state/slot-table.js';
import { SLOT_COUNT, SlotState } from '../../../src/shardctrl/index.js';

it.each(['state', 'outcome', 'move', 'highestMove', 'freezeRound', 'fencedRound'] as const)(
  'a copy of where slots stand agrees until %s changes',
  (field) => {
    const control = new SlotControl();
    control[field][5] = 1;
    const copy = control.copy();
    expect(copy.slotEquals(control, 5)).toBe(true);
    control[field][5] = 2;
    expect([copy.slotEquals(control, 4), copy.slotEquals(control, 5)]).toEqual([true, false]);
  },
);

it('the hash of an owned slot differs with any one of its sums, though the others say that it is empty', () => {
  const empty = { keys: 0, bytes: 0, idempotency: 0, digest: new Uint32Array(4) };
  const digests = [0, 1, 2, 3].map((word) => ({ digest: empty.digest.with(word, 1) }));
  const hashes = [{}, { keys: 1 }, { bytes: 1 }, { idempotency: 1 }, ...digests].map((sums) => {
    const table = new SlotTable();
    table.step(SLOT_COUNT - 1, { state: SlotState.Own });
    table.setTotals(SLOT_COUNT - 1, { ...empty, ...sums });
    return table.stateHash();
  });
  expect(new Set(hashes).size).toBe(hashes.length);
});

it('the hash keeps nothing of slots that are blank again, one after the other', () => {
  const table = new SlotTable();
  for (const state of [SlotState.Importing, SlotState.None]) {
    for (const slot of [5, 4]) {
      table.step(slot, { state });
      table.stateHash();
    }
  }
  expect(table.stateHash()).toBe(new SlotTable().stateHash());
});
