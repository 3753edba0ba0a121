/** `max_rate_bytes` is what all copies of a plan may send together, however large a slot is, and however late a shard is there. */
import { expect, it } from 'vitest';
import type { ControllerCommand } from '../../src/shardctrl/index.js';
import { DriverWorld } from './driver-world.js';

/** Bytes a second, and slots that take 20 s each at that rate: a thousand keys of ten bytes. */
const RATE = 500;
/** The shortest time that a copy is given: nothing ends a copy sooner. */
const COPY_MS = 11_900;

it.each<[string, number, ControllerCommand]>([
  ['to one shard', 3, { kind: 'move', slots: [[0, 5]], to: 2, maxRate: RATE }],
  ['to four that are only being made', 1, { kind: 'reshard', shards: 5, maxRate: RATE }],
])('one copy goes after the other, %s', async (_, shards, plan) => {
  const world = await DriverWorld.make(shards, 1, { batchKeys: 100, batchBytes: 1_000 });
  for (let slot = 0; slot < 16_384; slot += 1_024) world.fill([[slot, slot]], 1_000);
  world.fill([[1, 5]], 1_000);
  world.elect();
  world.apply(plan);
  await world.scheduler.runFor(400_000);
  const bulk = world.copies
    .filter(({ since, keys }) => since === null && keys > 0)
    .map(({ began_ms: beganMs }) => beganMs);
  expect(bulk.length).toBeGreaterThan(5);
  const gaps = bulk.slice(1).map((beganMs, i) => beganMs - bulk[i]!);
  expect(Math.min(...gaps)).toBeGreaterThan(COPY_MS);
});
