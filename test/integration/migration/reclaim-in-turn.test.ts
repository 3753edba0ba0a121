/** Replicas give space back one after the other (`ShardPortAdapter.reclaim`), also where that takes longer than a second. */
import { expect, it } from 'vitest';
import { SimCluster, unwrap } from '../../support/sim-cluster.js';

it('compacts one replica at a time', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
  for (let i = 0; i < 20; i++) await cluster.put('n1', `key-${i}`, 'v');
  let busy = 0;
  let most = 0;
  for (const { engines } of cluster.machines.values()) {
    engines.whenReclaimed = (done) => {
      most = Math.max(most, ++busy);
      cluster.scheduler.after(10_000, () => {
        busy--;
        done();
      });
    };
  }
  const order = { slots: '0-100', to: 's2', dry_run: false };
  unwrap(await cluster.settle(cluster.node('n1').admin.move(order, 5_000)));
  await cluster.untilPlanEnds();
  expect(most).toBe(1);
});
