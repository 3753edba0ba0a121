/** What the console draws and counts while a move is half done. */
import { expect, it } from 'vitest';
import type { PlanMoveView, PlanView } from '../../../src/kv/client/index.ts';
import { clip, movedSlots, segmentsOf, startsFrom } from '../../../src/kv/console/reshard/slot-layout.ts';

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

it('recognizes a preview of other shards or slots', () => {
  const balance = Object.entries({ s1: 90, s2: 10, s3: 0 }).map(([shard, slots_before]) => ({ shard, slots_before }));
  const plan = { balance, new_shards: [{ id: 's3' }], moves: [{ from: 's1', slots: '60-99' }] } as unknown as PlanView;
  const fits = (...slots: string[]) =>
    startsFrom(
      plan,
      slots.map((text, i) => ({ id: `s${i + 1}`, slots: text })),
    );
  expect(fits('0-49,60-99', '50-59')).toBe(true);
  expect(fits('0-49,60-99', '50-59', '')).toBe(false);
  expect(fits('0-48,60-99', '49-59')).toBe(false);
  expect(fits('0-89', '90-99')).toBe(false);
});
