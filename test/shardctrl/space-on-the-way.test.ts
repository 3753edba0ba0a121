/** What slots leave behind takes space on the disks until it is given back: a plan must not need as much free space as it moves (F36). */
import { expect, it } from 'vitest';
import type { ControllerCommand } from '../../src/shardctrl/index.js';
import { countSlots } from '../../src/shardctrl/index.js';
import { DriverWorld } from './driver-world.js';

const KEY_BYTES = 10;
const SLOTS = 16_384;
/** So little is not worth it, however little is left. */
const LEAST_BYTES = 5_000;

it.each<[string, ControllerCommand]>([
  ['of a shard that stays', { kind: 'reshard', shards: 5 }],
  ['of one that gives away all', { kind: 'move', slots: [[0, SLOTS - 1]], to: 2 }],
])('a plan gives space back on the way, %s', async (_, command) => {
  const grows = command.kind === 'reshard';
  const world = await DriverWorld.make(grows ? 1 : 2, 1, { batchSlots: 128, reclaimMinBytes: LEAST_BYTES });
  world.fill([[0, SLOTS - 1]], 1);
  world.elect();
  const held = (): number => countSlots(world.controller.map.shards.find(({ id }) => id === 1)!.slots) * KEY_BYTES;
  let [told, heldThen, most] = [0, held(), 0];
  world.fate = () => {
    // More was told since: what had left by then takes no space any more.
    if (world.reclaimed.length > told) [told, heldThen] = [world.reclaimed.length, held()];
    most = Math.max(most, (heldThen - held()) / (held() + 4 * LEAST_BYTES));
    return {};
  };
  world.apply(command);
  expect((await world.untilOver()).status).toBe('done');
  expect(most).toBeGreaterThan(0.1);
  expect(most).toBeLessThan(0.5);
  // Each time a whole shard is merged: not with every batch.
  expect(world.reclaimed.length).toBeLessThan(20);
});

it('a plan that moves little gives it back once, at its end', async () => {
  const world = await DriverWorld.make(2);
  world.fill([[0, SLOTS - 1]], 1);
  world.elect();
  world.apply({ kind: 'move', slots: [[0, 7_000]], to: 2 });
  expect((await world.untilOver()).status).toBe('done');
  expect(world.reclaimRuns).toEqual(['p1']);
});
