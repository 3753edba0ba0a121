/** A replica that is too corrupt to open must still be visible to operators. */
import { expect, it } from 'vitest';
import { scraperOf } from '../../support/scrape.ts';
import { SimCluster, unwrap } from '../../support/sim-cluster.ts';

async function restartWithCorruptReplica() {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
  await cluster.put('n1', 'k', 'v');
  cluster.kill('n3');
  const { engines } = cluster.machine('n3');
  engines.corruptEngine((await engines.list()).find((name) => name.startsWith('g1-'))!, 'a table fails its checksum');
  // Without a majority, the replica is not rebuilt.
  cluster.kill('n2');
  await cluster.start('n3');
  await cluster.scheduler.runFor(3_000);
  return cluster;
}

it('appears in the cluster status as damaged, not down', async () => {
  const cluster = await restartWithCorruptReplica();
  for (const id of ['n1', 'n3']) {
    const { shards } = unwrap(await cluster.settle(cluster.node(id).admin.cluster({}, 5_000)));
    const members = shards.map(({ members }) => members.find(({ node }) => node === 'n3'));
    expect(members).toMatchObject([{ state: 'damaged', applied: null, lag: null }, { state: 'ok' }]);
  }
});

it('appears in the metrics as damaged', { tags: 'slow' }, async () => {
  const cluster = await restartWithCorruptReplica();
  expect(await scraperOf(cluster, 'n3')('raft_damaged')).toEqual({ controller: 0, s1: 1, s2: 0 });
});
