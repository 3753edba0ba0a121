/** What an orchestrator relies on when it starts all nodes from one configuration, in any order. */
import { expect, test } from 'vitest';
import { SimCluster } from '../../support/sim-cluster.ts';

test('admits a node that began to join before the cluster existed', { tags: 'slow' }, async () => {
  const cluster = new SimCluster({ nodes: 3, shards: 2 });
  await cluster.join('n4', ['n1', 'n2', 'n3']);
  for (const id of ['n1', 'n2', 'n3']) {
    await cluster.settle(new Promise<void>((resolve) => cluster.scheduler.after(5_000, resolve)));
    await cluster.start(id);
  }
  await cluster.untilHealthy();
  await cluster.until(() => cluster.node('n4').host.size > 0, 'a replica on n4');
  expect(cluster.errors).toEqual([]);
});

test('stores bootstrap.auto_replace', async () => {
  const cluster = new SimCluster({ nodes: 3, shards: 1 });
  Object.assign(cluster.bootstrap, { autoReplace: true });
  for (const id of cluster.machines.keys()) await cluster.start(id);
  await cluster.untilHealthy();
  expect(cluster.controller().settings().autoReplace).toBe(true);
});
