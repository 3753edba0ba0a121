/** A node learns of its removal when it returns from an outage, and its peers stop sending it requests. */
import { describe, expect, it } from 'vitest';
import { fill, joined } from '../../support/membership.ts';
import { put, SimCluster, unwrap } from '../../support/sim-cluster.ts';
import { drain, expectNothingServed, REMOVED, removalWarnings, untilDecommissioned } from './decommission-helpers.ts';

describe('a node removed permanently while unreachable', () => {
  const outages = {
    'a restart': (cluster: SimCluster, id: string) => cluster.kill(id),
    'a partition': (cluster: SimCluster, id: string) => cluster.isolate(id),
  };
  for (const [how, disconnect] of Object.entries(outages)) {
    it(`warns once, serves nothing and keeps its files after ${how}`, async () => {
      const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
      await fill(cluster, 'n1');
      await cluster.join('n4', ['n1', 'n2']);
      await joined(cluster, 'n4');
      const gone = ['n1', 'n2', 'n3'].find((id) => id !== cluster.leaderOf(0))!;
      const member = ['n1', 'n2', 'n3'].find((id) => id !== gone)!;
      disconnect(cluster, gone);
      const held = cluster.machine(gone).node?.host.groups() ?? null;
      await cluster.scheduler.runFor(15_000);
      await drain(cluster, member, gone, true);
      cluster.heal();
      if (held === null) await cluster.start(gone);
      await untilDecommissioned(cluster, gone);
      const groups = cluster.node(gone).host.groups();
      expect(groups.length).toBeGreaterThan(0);
      if (held !== null) expect(groups).toEqual(held);
      await cluster.scheduler.runFor(120_000);
      expect(cluster.node(gone).host.groups()).toEqual(groups);
      expect(removalWarnings(cluster, gone)).toEqual([expect.stringMatching(/Its replicas of .*s1.* stay on disk/)]);
      expect(cluster.node(gone).admin.readiness()).toEqual({
        ready: false,
        checks: [{ name: 'cluster', ok: false, detail: expect.stringMatching(REMOVED) }],
      });
      await expectNothingServed(cluster, gone);
      // It leads no group, and the cluster works without it.
      expect(groups.filter((group) => cluster.replica(gone, group).isReadyLeader)).toEqual([]);
      expect(await cluster.value('n4', 'key-1')).toBe('value of key-1');
      expect(cluster.errors).toEqual([]);
      // A restart changes nothing, even if no member is there to reject the node.
      cluster.kill(gone);
      cluster.isolate(gone);
      await cluster.start(gone);
      await expectNothingServed(cluster, gone);
      expect(removalWarnings(cluster, gone)).toHaveLength(2);
      expect(cluster.node(gone).host.groups().length).toBe(groups.length);
    });
  }

  it('keeps its replica of a retired shard', async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 2 });
    const gone = 'n3';
    const held = cluster.node(gone).host.groups();
    cluster.kill(gone);
    await cluster.scheduler.runFor(15_000);
    await drain(cluster, 'n1', gone, true);
    unwrap(await cluster.settle(cluster.node('n1').admin.reshard({ shards: 1, dry_run: false }, 8_000)));
    await cluster.untilPlanEnds();
    await cluster.start(gone);
    await untilDecommissioned(cluster, gone);
    await cluster.scheduler.runFor(30_000);
    expect([...cluster.node(gone).host.groups()].sort()).toEqual([...held].sort());
  });
});

it('fails no write on the nodes that last saw a drained node as the leader', async () => {
  const cluster = await SimCluster.healthy({ nodes: 8, shards: 1 });
  const leader = cluster.leaderOf(1)!;
  const others = ['n6', 'n7', 'n8'];
  for (const id of others) await cluster.put(id, 'key', 'before');
  unwrap(await cluster.settle(cluster.node('n5').admin.removeNode({ id: leader }, 8_000)));
  // Stops at the very event in which the node disconnects, so that its peers have not noticed yet.
  await cluster.scheduler.runWhile(() => cluster.machine(leader).transport!.isUp('n8'), 60_000);
  const outcomes = await cluster.settle(Promise.all(others.map((id) => cluster.send(id, put('key', 'after')))));
  expect(outcomes).toMatchObject(others.map(() => ({ kind: 'stored' })));
});
