/** Automatic splits on a simulated cluster. */
import { expect, it, vi } from 'vitest';
import { Budget } from '../../../src/kv/config/resources/budget.ts';
import { SimCluster, unwrap } from '../../support/sim-cluster.ts';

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

/** Starts all nodes with `defaults.auto_split`. */
async function startWithDefault(cluster: SimCluster): Promise<void> {
  Object.assign(cluster.bootstrap, { autoSplitBytes: 20_000 });
  for (const id of cluster.machines.keys()) await cluster.start(id);
  await cluster.untilHealthy();
}

it.each([undefined, null, 50_000])("keeps an existing cluster's setting of %s despite a default", async (bytes) => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
  if (bytes !== undefined)
    unwrap(await cluster.settle(cluster.node('n1').admin.changeSettings({ auto_split_bytes: bytes }, 3_000)));
  for (const id of cluster.machines.keys()) cluster.kill(id);
  await startWithDefault(cluster);
  await cluster.scheduler.runFor(2_000);
  expect(cluster.controller().settings().autoSplitBytes).toBe(bytes ?? null);
});

const AMPLE = { openFiles: 4_096, memoryBytes: 2 ** 32, nodes: 1 };

it.each([
  ['open file limit', { openFiles: 128 }],
  ['memory', { memoryBytes: 2 ** 26 }],
  ['disk space', {}],
])("reports once that a node's %s prevents a split, and splits when it suffices", async (limit, resources) => {
  const cluster = new SimCluster({ nodes: 3, shards: 2 });
  cluster.machine('n3').budget = new Budget({ ...AMPLE, ...resources });
  await startWithDefault(cluster);
  const fullDisk = (limit === 'disk space' ? [1, 2] : []).map((shard) =>
    vi.spyOn(cluster.replica('n3', shard).engine, 'sizeBytes').mockResolvedValue(2 ** 40),
  );
  const { admin } = cluster.node('n1');
  for (let i = 0; i < 56; i++) await cluster.put('n1', `key${i}`, VALUE);
  unwrap(await cluster.settle(admin.setBalance({ hold_s: 1 }, 3_000)));
  await cluster.scheduler.runFor(45_000);
  expect(cluster.controller().latestPlan()).toBeNull();
  const { events } = unwrap(await cluster.settle(admin.events({ limit: 200, level: 'warn' }, 3_000)));
  const reason = expect.stringMatching(`n3 .*${limit}`);
  expect(events.map((event) => JSON.stringify(event)).filter((text) => text.includes('cannot be split'))).toEqual([
    reason,
    reason,
  ]);

  for (const spy of fullDisk) spy.mockRestore();
  cluster.kill('n3');
  cluster.machine('n3').budget = new Budget(AMPLE);
  await cluster.start('n3');
  await cluster.scheduler.runFor(60_000);
  expect(cluster.controller().map()!.shards).toHaveLength(4);
});

it('leaves the capacity to drain a node', async () => {
  const cluster = new SimCluster({ nodes: 4, shards: 1 });
  cluster.machine('n4').budget = new Budget({ ...AMPLE, openFiles: 128 });
  await startWithDefault(cluster);
  const { admin } = cluster.node('n1');
  for (let i = 0; i < 100; i++) await cluster.put('n1', `key${i}`, VALUE);
  unwrap(await cluster.settle(admin.setBalance({ hold_s: 1 }, 3_000)));
  await cluster.scheduler.runFor(60_000);
  expect(cluster.controller().map()!.shards.length).toBeGreaterThan(1);
  unwrap(await cluster.settle(admin.removeNode({ id: 'n2' }, 5_000)));
  const { events } = unwrap(await cluster.settle(admin.events({ limit: 200, level: 'warn' }, 3_000)));
  expect(JSON.stringify(events)).toContain('were drained or lost');
});
