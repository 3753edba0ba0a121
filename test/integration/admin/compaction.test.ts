/** Tests when nodes compact their engines and logs: by themselves and on request. */
import { expect, it, vi } from 'vitest';
import { kvMachineOf } from '../../../src/kv/cluster/replica/state-access.ts';
import { SimCluster, unwrap } from '../../support/sim-cluster.ts';

const TIMEOUT_MS = 4_000;
const MIB = 1024 * 1024;

async function withOverwrites(): Promise<SimCluster> {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1, raft: { snapshotLogBytes: MIB } });
  for (let i = 0; i < 20; i++) await cluster.put('n1', 'key', 'x'.repeat(10_000));
  await cluster.put('n1', 'key', 'last');
  expect(cluster.replica('n1', 1).logBytes).toBeGreaterThan(200_000);
  return cluster;
}

it('frees the log of an idle shard, and keeps its data through a power loss', async () => {
  const cluster = await withOverwrites();
  const machines = [...cluster.machines.values()];
  await cluster.until(() => machines.every(({ disk }) => disk.usedBytes() < 50_000), 'small logs', 60_000);
  for (const id of cluster.machines.keys()) cluster.kill(id, 'power-cut');
  for (const id of cluster.machines.keys()) await cluster.start(id);
  await cluster.untilHealthy();
  expect(await cluster.value('n2', 'key')).toBe('last');
});

it('samples large data rarely, but soon after most of it is deleted', { tags: 'slow' }, async () => {
  const cluster = await withOverwrites();
  const sizeBytes = vi.spyOn(kvMachineOf(cluster.replica('n1', 1)), 'sizeBytes').mockReturnValue(10_000 * MIB);
  const reclaim = vi.spyOn(cluster.replica('n1', 1).engine, 'reclaim');
  await cluster.scheduler.runFor(70_000);
  expect(reclaim).not.toHaveBeenCalled();
  sizeBytes.mockRestore();
  await cluster.until(() => reclaim.mock.calls.length > 0, 'a round', 2_000);
});

it('acts at once on a node that is short of space, even without a quorum', async () => {
  const cluster = await withOverwrites();
  cluster.isolate('n1');
  // The log must not wait for the much slower engine.
  vi.spyOn(cluster.replica('n1', 0).engine, 'reclaim').mockReturnValue(new Promise(() => {}));
  cluster.machine('n1').disk.nearlyFull = true;
  await cluster.until(() => cluster.replica('n1', 1).logBytes < 20_000, 'a short log', 3_000);
  expect(cluster.replica('n2', 1).logBytes).toBeGreaterThan(200_000);
});

it('compacts on request and reports what it could not compact', async () => {
  const cluster = await withOverwrites();
  const { admin } = cluster.node('n1');
  vi.spyOn(cluster.replica('n2', 1).engine, 'reclaim').mockResolvedValue('disk_full');
  vi.spyOn(cluster.replica('n2', 1).engine, 'canFlush').mockResolvedValue(false);
  cluster.kill('n3');
  let view = unwrap(await cluster.settle(admin.compact({ shard: 's1' }, TIMEOUT_MS)));
  expect(view).toMatchObject({ nodes: [{ pending: ['s1'] }, { pending: ['s1'] }], unreachable: ['n3'] });
  while (view.nodes.some(({ running }) => running)) {
    await cluster.scheduler.runFor(500);
    view = unwrap(await cluster.settle(admin.compaction({}, TIMEOUT_MS)));
  }
  expect(view.nodes.map(({ skipped }) => skipped)).toEqual([[], [{ group: 's1', reason: 'the disk is too full' }]]);
  expect(view.nodes.map(({ log_bytes }) => log_bytes < 50_000)).toEqual([true, false]);
  expect(cluster.machine('n1').engines.reclaimed).toHaveLength(1);
  for (const unknown of [{ shard: 's9' }, { node: 'n9' }]) {
    expect(await admin.compact(unknown, TIMEOUT_MS)).toMatchObject({ error: { code: 'not_found' } });
  }
});
