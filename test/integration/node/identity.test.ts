/** A node that returns with a lost, outdated or foreign disk must not take part in any quorum. */
import { describe, expect, it, vi } from 'vitest';
import { SimCluster } from '../../support/sim-cluster.ts';

describe('a restarted node', () => {
  it('is rejected with a wiped disk, and neither votes nor gets replicas', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
    await cluster.put('n1', 'k', 'v');
    cluster.kill('n3');
    cluster.wipe('n3', 'everything');
    const again = await cluster.start('n3');
    await cluster.scheduler.runFor(10_000);
    expect(cluster.errors.join('\n')).toContain('wrong_incarnation');
    expect(again.maps.epoch).toBe(0);
    expect(again.host.groups()).toEqual([]);
    expect(again.admin.readiness().ready).toBe(false);
    // With n2 down too, n1 must not be elected with the wiped node's vote.
    cluster.kill('n2');
    await cluster.scheduler.runFor(10_000);
    expect([0, 1, 2].map((group) => cluster.leaderOf(group))).toEqual([null, null, null]);
    await cluster.start('n2');
    await cluster.until(() => cluster.leaderOf(1) !== null && cluster.leaderOf(2) !== null, 'n1 and n2 to lead');
    expect(await cluster.value('n1', 'k')).toBe('v');
  });

  it('rejects a wiped peer before it has a map', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
    for (const id of ['n1', 'n2', 'n3']) cluster.kill(id);
    cluster.wipe('n3', 'everything');
    // As after a power cut before the first flush.
    cluster.machine('n1').resetEngines({});
    await cluster.start('n3');
    const { maps } = await cluster.start('n1');
    await cluster.until(() => cluster.errors.join().includes('wrong_incarnation'), 'n3 to be rejected');
    expect(maps.map).toBe(null);
  });

  it('keeps its membership after a rejection that it does not understand', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
    cluster.kill('n3');
    const admit = vi.spyOn(cluster.node('n1'), 'admit');
    admit.mockImplementation(({ node }) => (node === 'n3' ? { name: 'not_admitted', detail: 'a new reason' } : null));
    const { admin } = await cluster.start('n3');
    await cluster.until(() => cluster.errors.join().includes('a new reason'), 'the rejection to be logged');
    admit.mockRestore();
    await cluster.until(() => admin.readiness().ready, 'n3 to be ready');
  });

  it('does not start without its log', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
    cluster.kill('n2');
    cluster.wipe('n2', 'log and states');
    await expect(cluster.start('n2')).rejects.toThrow(/n2 belongs to cluster [0-9a-f]{32}, but its log is lost/);
  });

  it('neither serves nor votes from an old copy of its disk', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 2, seed: 26 });
    const groups = [1, 2];
    for (let i = 0; i < 20; i++) await cluster.put('n1', `k${i}`, 'old');
    const old = [...cluster.machines.keys()].find((id) => groups.every((group) => cluster.leaderOf(group) !== id))!;
    const others = [...cluster.machines.keys()].filter((id) => id !== old);
    const { disk, engines } = cluster.machine(old);
    cluster.kill(old);
    const files = disk.list().map((name) => [name, Buffer.from(disk.contents(name))] as const);
    const states = engines.copy();
    await cluster.start(old);
    await cluster.untilHealthy();
    for (let i = 0; i < 20; i++) await cluster.put(others[0]!, `k${i}`, 'new');
    // The node acknowledges these writes and then loses them.
    const last = (id: string, group: number): number => cluster.replica(id, group).commit;
    await cluster.until(
      () => groups.every((group) => last(old, group) === last(others[0]!, group)),
      'the writes to replicate',
    );
    cluster.kill(old);
    cluster.wipe(old, 'log and states');
    for (const [name, bytes] of files) cluster.machine(old).disk.put(name, bytes);
    cluster.machine(old).engines.restore(states);
    await cluster.start(old);
    const { host } = cluster.node(old);
    const lost = (group: number): boolean => host.failed(group)?.reason.includes('the log lost entries') === true;
    await cluster.until(() => groups.every(lost), 'the loss to be detected');
    expect(await cluster.value(old, 'k1')).toBe('new');
    // With another node down, the third must not be elected with this node's vote.
    cluster.kill(others[1]!);
    await cluster.scheduler.runFor(10_000);
    expect(groups.map((group) => cluster.leaderOf(group))).toEqual([null, null]);
    await cluster.start(others[1]!);
    await cluster.until(() => groups.every((group) => cluster.leaderOf(group) !== null), 'the others to lead again');
    for (let i = 0; i < 20; i++) expect(await cluster.value(others[0]!, `k${i}`)).toBe('new');
  });

  it('is rejected by another cluster', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
    cluster.kill('n3');
    cluster.machine('n3').clusterId = 'f'.repeat(32);
    const again = await cluster.start('n3');
    await cluster.scheduler.runFor(5_000);
    expect(cluster.errors.join('\n')).toContain('wrong_cluster');
    expect(again.admin.readiness().ready).toBe(false);
    expect(
      cluster
        .replica('n1', 1)
        .status()
        .progress.filter(({ recentActive }) => recentActive).length,
    ).toBeLessThan(3);
  });

  it('that belongs to a cluster cannot bootstrap a new one', async () => {
    const cluster = new SimCluster({ nodes: 3, shards: 1 });
    cluster.machine('n3').clusterId = 'f'.repeat(32);
    for (const id of ['n1', 'n2']) await cluster.start(id);
    await expect(cluster.start('n3')).rejects.toThrow('its log is lost');
    await cluster.scheduler.runFor(10_000);
    expect(cluster.nodes.map((node) => node.maps.epoch)).toEqual([0, 0]);
  });
});
