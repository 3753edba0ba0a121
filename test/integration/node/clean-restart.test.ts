/** What a node keeps of its logs when it stops cleanly. */
import { expect, it } from 'vitest';
import { SimCluster } from '../../support/sim-cluster.ts';

const VALUE = 'v'.repeat(1_000);

it('shortens its log, but keeps the entries that a slightly slower follower needs', { tags: 'slow' }, async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1, raft: { snapshotLogBytes: 640_000 } });
  for (let i = 0; i < 50; i++) await cluster.put('n1', `key${i}`, VALUE);
  // Followers may apply entries only with the next heartbeat, and a log keeps all entries that are not applied.
  const applied = () => new Set(['n1', 'n2', 'n3'].map((node) => cluster.replica(node, 1).applied));
  await cluster.until(() => applied().size === 1, 'the followers to apply');
  const behind = cluster.replica('n3', 1).applied;
  for (let i = 0; i < 3; i++) await cluster.put('n1', 'last', VALUE);
  await cluster.settle(cluster.node('n2').close());
  cluster.kill('n2');
  await cluster.start('n2');
  expect(cluster.replica('n2', 1).logBytes).toBeLessThan(12_000);
  expect(cluster.replica('n2', 1).termAt(behind)).not.toBeNull();
  await cluster.untilHealthy();
  expect(await cluster.value('n2', 'last')).toBe(VALUE);
});

it('keeps its log while another member is down', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1, raft: { snapshotLogBytes: 640_000 } });
  const behind = cluster.replica('n3', 1).applied;
  cluster.kill('n3');
  await cluster.scheduler.runFor(6_000);
  for (let i = 0; i < 50; i++) await cluster.put('n1', `key${i}`, VALUE);
  await cluster.settle(cluster.node('n2').close());
  cluster.kill('n2');
  await cluster.start('n2');
  expect(cluster.replica('n2', 1).termAt(behind)).not.toBeNull();
});
