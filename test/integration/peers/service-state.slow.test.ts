/** When a node takes itself out of service, and when it must not. */
import { expect, it } from 'vitest';
import { left } from '../../support/membership.ts';
import { SimCluster, unwrap } from '../../support/sim-cluster.ts';

const reasonOf = (cluster: SimCluster, id: string) => cluster.node(id).service.reason;

async function expectAllToStay(cluster: SimCluster): Promise<void> {
  for (let ms = 0; ms < 15_000; ms += 250) {
    await cluster.scheduler.runFor(250);
    expect(cluster.nodes.flatMap(({ service }) => service.reason ?? [])).toEqual([]);
  }
}

it.each(['n1', 'n2', 'n4'])('%s leaves within 5 s of its isolation, also across a restart, and returns', async (id) => {
  const cluster = await SimCluster.healthy({ nodes: 4, shards: 1 });
  await cluster.scheduler.runFor(10_000);
  cluster.isolate(id);
  await cluster.scheduler.runFor(5_000);
  expect(cluster.nodes.flatMap(({ service }) => service.reason ?? [])).toEqual(['isolated']);
  cluster.kill(id);
  await cluster.start(id);
  for (let ms = 0; ms < 8_000; ms += 100) {
    expect(cluster.node(id).maps.map === null || reasonOf(cluster, id) === 'isolated').toBe(true);
    await cluster.scheduler.runFor(100);
  }
  cluster.heal();
  await cluster.until(() => cluster.node(id).admin.readiness().ready, `${id} to return`);
});

it('no node leaves during an election, or when the only shard has lost its majority', async () => {
  const cluster = await SimCluster.healthy({ nodes: 5, shards: 1 });
  for (let i = 0; i < 2; i++) {
    cluster.kill(cluster.leaderOf(1)!);
    await expectAllToStay(cluster);
  }
});

it('a minority of the nodes stays if it can still serve a shard', async () => {
  const cluster = await SimCluster.healthy({ nodes: 5, shards: 1 });
  const survivors = cluster.node('n1').maps.membersOf(1).slice(0, 2);
  for (const id of ['n1', 'n2', 'n3', 'n4', 'n5']) if (!survivors.includes(id)) cluster.kill(id);
  await expectAllToStay(cluster);
});

it.each(['its clients have left', 'it has failed'])('a drained node forwards requests until %s', async (end) => {
  const cluster = await SimCluster.healthy({ nodes: 4, shards: 2 });
  const { service } = cluster.node('n4');
  service.servesClients = true;
  await cluster.scheduler.runFor(2_000);
  unwrap(await cluster.settle(cluster.node('n1').admin.removeNode({ id: 'n4' }, 8_000)));
  await cluster.until(() => service.reason === 'drained', 'n4 to lose its replicas');
  await cluster.scheduler.runFor(15_000);
  await cluster.put('n4', 'k', 'v');
  expect(await cluster.value('n4', 'k')).toBe('v');
  if (end === 'it has failed') cluster.kill('n4');
  else service.servesClients = false;
  await left(cluster, 'n4');
});
