/** Locating a key, on a simulated cluster. */
import { expect, it } from 'vitest';
import { SimCluster, unwrap } from '../../support/sim-cluster.ts';

it("names the key's leader on every node, also on those without a replica", async () => {
  const cluster = await SimCluster.healthy({ nodes: 5, shards: 1 });
  for (const id of ['n1', 'n2', 'n3', 'n4', 'n5']) {
    const located = await cluster.settle(cluster.node(id).admin.locate({ key: Buffer.from('k') }, 5_000));
    expect(unwrap(located).leader, id).toBe(cluster.leaderOf(1));
  }
});
