/** Compaction of source shards during a plan, so that it needs less free space than it moves. */

import { expect, it } from 'vitest';
import { type ControllerCommand, countSlots } from '../../../src/shardctrl/index.js';
import { PlanWorld } from '../support/plan-world.js';

const KEY_BYTES = 10;
const SLOTS = 16_384;
const MIN_BYTES = 5_000;

it.each<[string, ControllerCommand]>([
  ['keeps some slots', { kind: 'reshard', shards: 5 }],
  ['loses all slots', { kind: 'move', slots: [[0, SLOTS - 1]], to: 2 }],
])('reclaims space during the plan on a source that %s', async (_, command) => {
  const grows = command.kind === 'reshard';
  const world = await PlanWorld.make(grows ? 1 : 2, 1, { batchSlots: 128, reclaimMinBytes: MIN_BYTES });
  world.fill([[0, SLOTS - 1]], 1);
  world.elect();
  const held = (): number => countSlots(world.controller.map.shards.find(({ id }) => id === 1)!.slots) * KEY_BYTES;
  let [reclaims, heldThen, max] = [0, held(), 0];
  world.fault = () => {
    // A new reclaim has freed everything moved so far.
    if (world.reclaimed.length > reclaims) [reclaims, heldThen] = [world.reclaimed.length, held()];
    max = Math.max(max, (heldThen - held()) / (held() + 4 * MIN_BYTES));
    return {};
  };
  world.apply(command);
  expect((await world.untilFinished()).status).toBe('done');
  expect(max).toBeGreaterThan(0.1);
  expect(max).toBeLessThan(0.5);
  // Compaction is expensive, so it must not run after every batch.
  expect(world.reclaimed.length).toBeLessThan(20);
});

it('reclaims only once, at the end, for a small plan', async () => {
  const world = await PlanWorld.make(2);
  world.fill([[0, SLOTS - 1]], 1);
  world.elect();
  world.apply({ kind: 'move', slots: [[0, 7_000]], to: 2 });
  expect((await world.untilFinished()).status).toBe('done');
  expect(world.reclaimRuns).toEqual(['p1']);
});
