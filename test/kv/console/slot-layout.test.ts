/** What the console draws and counts while a move is half done. */
import { expect, it } from 'vitest';
import type { PlanMoveView } from '../../../src/kv/client/index.js';
import { clip, movedSlots, segmentsOf } from '../../../src/kv/console/reshard/slot-layout.js';

const owners = [
  { id: 's1', slots: '0-49,60-99' },
  { id: 's2', slots: '50-59' },
];
const move = { from: 's1', to: 's2', slots: '50-99', slot_count: 50, phase: 'moving' } as PlanMoveView;

it('marks only the slots that are still to move', () => {
  expect(clip(segmentsOf(owners, [move]), 40, 79)).toEqual([
    { first: 40, last: 49, owner: 's1', to: null },
    { first: 50, last: 59, owner: 's2', to: null },
    { first: 60, last: 79, owner: 's1', to: 's2' },
  ]);
});

it('takes progress from the map only until the move ends, since later plans change the map', () => {
  expect(movedSlots(move, owners)).toBe(10);
  expect(movedSlots({ ...move, phase: 'done' }, owners)).toBe(50);
});
