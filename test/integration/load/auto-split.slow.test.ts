/** Automatic splits on a simulated cluster. */
import { expect, it } from 'vitest';
import { SimCluster, unwrap } from '../../support/sim-cluster.js';

const VALUE = 'v'.repeat(1_000);

it('splits until each shard is within the limit or holds one large slot, and then stops', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
  const { admin } = cluster.node('n1');
  const keys = Array.from({ length: 30 }, (_, i) => [`key${i}`, `{large}${i}`]).flat();
  for (const key of keys) await cluster.put('n1', key, VALUE);
  unwrap(await cluster.settle(admin.setBalance({ hold_s: 1 }, 3_000)));
  await cluster.scheduler.runFor(25_000);
  expect(cluster.controller().history()).toEqual([]);

  unwrap(await cluster.settle(admin.changeSettings({ auto_split_bytes: 20_000 }, 3_000)));
  await cluster.scheduler.runFor(90_000);
  const controller = cluster.controller();
  const split = { status: 'done', cause: expect.stringContaining('automatic'), moves: [{ split: true }] };
  expect(controller.history().map(({ id }) => controller.plan(id))).toMatchObject([split, split]);
  const sizes = controller.map()!.shards.map(({ id, slots }) => cluster.shard(id).slotTotals(slots).bytes);
  expect(sizes.filter((bytes) => bytes > 20_000)).toHaveLength(1);
  const { events } = unwrap(await cluster.settle(admin.events({ limit: 200, level: 'warn' }, 3_000)));
  expect(JSON.stringify(events).match(/nearly all of its data is in slot/g)).toHaveLength(1);
  for (const key of keys) expect(await cluster.value('n2', key)).toBe(VALUE);
});
