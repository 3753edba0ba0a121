/** A simulated cluster with wrong wall clocks. */
import { describe, expect, it } from 'vitest';
import { put, SimCluster } from '../../support/sim-cluster.js';

const HOUR_MS = 3_600_000;

describe('expiry', () => {
  it.each([
    ['ahead', HOUR_MS],
    ['behind', -HOUR_MS],
  ])('is on time if the leader has a clock an hour %s', { tags: 'slow' }, async (_, skewMs) => {
    const cluster = new SimCluster({ nodes: 3, shards: 3 });
    cluster.machine('n2').wallOffsetMs = skewMs;
    for (const id of cluster.machines.keys()) await cluster.start(id);
    await cluster.untilHealthy();
    const led = [1, 2, 3].find((shard) => cluster.leaderOf(shard) === 'n2');
    expect(led).toBeDefined();
    const keys = Array.from({ length: 9 }, (_unused, i) => `k${i}`);
    for (const key of keys) await cluster.put('n1', key, 'v', { ttlMs: 10_000 });
    await cluster.scheduler.runFor(8_500);
    for (const key of keys) expect([key, await cluster.value('n3', key)]).toEqual([key, 'v']);
    await cluster.scheduler.runFor(3_000);
    for (const key of keys) expect([key, await cluster.value('n3', key)]).toEqual([key, null]);
  });

  it('deletes a key of an idle shard within a second', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
    await cluster.execute('n1', put('k', 'v', { ttlMs: 5_000 }));
    await cluster.scheduler.runFor(4_900);
    expect(cluster.shard(1).servedTotals().keys).toBe(1);
    await cluster.scheduler.runFor(1_100);
    for (const node of cluster.nodes) {
      expect((node.host.get(1)!.machine as ReturnType<SimCluster['shard']>).servedTotals().keys).toBe(0);
    }
  });
});

it('restores the preferred leader after all clocks are set back', { tags: 'slow' }, async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 3 });
  await cluster.scheduler.runFor(30_000);
  const first = cluster.controller().map()!.shards[0]!.members[0]!.node;
  await cluster.until(() => cluster.leaderOf(1) === first, 'the preferred leader');
  for (const { clock } of cluster.machines.values()) clock!.jumpWall(-HOUR_MS);
  const other = ['n1', 'n2', 'n3'].find((id) => id !== first)!;
  cluster.machine(first).clock!.run(() => cluster.replica(first, 1).transferLeader(other));
  await cluster.until(() => cluster.leaderOf(1) === other, 'another leader');
  await cluster.until(() => cluster.leaderOf(1) === first, 'the leadership to come back', 180_000);
});
