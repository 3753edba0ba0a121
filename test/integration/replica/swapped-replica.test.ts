/** A cluster bootstrapped on two nodes grows to three replicas per shard once a third node joins. */
import { expect, it } from 'vitest';
import { SimCluster, unwrap } from '../../support/sim-cluster.js';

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
