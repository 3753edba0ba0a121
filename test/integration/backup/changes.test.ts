/** Requests for changes at positions that no cut has returned. */
import { expect, it } from 'vitest';
import { SimCluster } from '../../support/sim-cluster.ts';
import { LeaseCluster } from '../lease/lease-cluster.ts';

it.each([0, 1, 1_000])('rejects changes that start %i entries after the end of the log', async (beyond) => {
  const cluster = new LeaseCluster(await SimCluster.healthy({ nodes: 3, shards: 1 }));
  await cluster.sim.put('n1', 'k', 'v');
  const after = cluster.sim.replica(cluster.sim.leaderOf(1)!, 1).lastIndex + beyond;
  const response = await cluster.call(`GET /v1/admin/backup-changes?shard=s1&after=${after}&through=999999999`);
  expect(response).toMatchObject({ status: 410, code: 'cursor_expired' });
});
