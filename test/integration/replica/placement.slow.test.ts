/** Replicas follow the shard map in a simulated cluster. */
import { describe, expect, it } from 'vitest';
import { SimCluster, unwrap } from '../../support/sim-cluster.ts';

describe('a retired shard', () => {
  it('is removed from every node, including a paused one, and is never recreated', async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 2, seed: 3 });
    cluster.watch.retentionMs = 5_000;
    for (let i = 0; i < 20; i++) await cluster.put('n1', `k${i}`, 'v');
    unwrap(await cluster.settle(cluster.node('n1').admin.reshard({ shards: 1, dry_run: false }, 5_000)));
    const retiring = (): number[] => cluster.controller().retired();
    await cluster.until(() => retiring().length === 1, 'a shard to retire', 120_000);
    const [gone] = retiring();
    const paused = [...cluster.machines.keys()].find(
      (id) => id !== cluster.leaderOf(0) && cluster.node(id).host.has(gone!),
    );
    if (paused !== undefined) {
      cluster.machine(paused).clock!.pause();
      await cluster.scheduler.runFor(10_000);
      cluster.machine(paused).clock!.resume();
    }
    await cluster.untilPlanEnds();
    await cluster.until(() => cluster.nodes.every((node) => !node.host.has(gone!)), 'all replicas to be removed');
    for (const id of cluster.machines.keys()) {
      cluster.kill(id);
      await cluster.start(id);
    }
    await cluster.scheduler.runFor(15_000);
    for (const node of cluster.nodes) expect(node.host.has(gone!)).toBe(false);
    for (let i = 0; i < 20; i++) expect(await cluster.value('n4', `k${i}`)).toBe('v');
    expect(cluster.errors).toEqual([]);
  });
});

it('swapping a replica manually does not lower the replication factor', async () => {
  const cluster = await SimCluster.healthy({ nodes: 2, shards: 4, replicas: null });
  await cluster.join('n3', ['n1', 'n2']);
  await cluster.until(() => cluster.controller().map()!.nodes.length === 3, 'the third node');
  const shardOf = (id: number) =>
    cluster
      .controller()
      .map()!
      .shards.find((shard) => shard.id === id)!;
  expect(shardOf(4)).toMatchObject({ replicas: 3, members: [{}, {}] });
  const swapped = cluster.node('n2').admin.changeMembers({ id: 's4', add: ['n3'], remove: ['n1'] }, 5_000);
  unwrap(await cluster.settle(swapped));
  await cluster.until(() => shardOf(1).members.length === 3 && shardOf(3).members.length === 3, 'the others', 120_000);
  await cluster.scheduler.runFor(60_000);
  expect(
    shardOf(4)
      .members.map(({ node }) => node)
      .sort(),
  ).toEqual(['n1', 'n2', 'n3']);
});
