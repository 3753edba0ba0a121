/** Tests the responses for pruned epochs, also from a node that was down while they were pruned. */
import { expect, it } from 'vitest';
import { propose } from '../../../src/kv/cluster/rpc/waiting.ts';
import { EPOCHS_KEPT, encodeControllerCommand } from '../../../src/shardctrl/index.ts';
import { errorOf, SimCluster, unwrap } from '../../support/sim-cluster.ts';

it('tells a pruned epoch from one that never existed', async () => {
  const cluster = await SimCluster.healthy({ nodes: 4, shards: 1, raft: { snapshotLogBytes: 10_000 } });
  cluster.kill('n3');
  await cluster.untilHealthy();
  const leader = cluster.replica(cluster.leaderOf(0)!, 0);
  const node = cluster.controller().map()!.nodes[2]!;
  const relabel = (_: unknown, i: number) =>
    propose(leader, encodeControllerCommand({ kind: 'register_node', node: { ...node, labels: { i: `${i}` } } }, 0));
  await cluster.settle(Promise.all(Array.from({ length: EPOCHS_KEPT + 100 }, relabel)));
  await cluster.start('n3');
  const hashOf = (id: string) => cluster.replica(id, 0).machine.stateHash();
  const hasCaughtUp = () =>
    hashOf('n3') === hashOf('n1') && cluster.nodes.every(({ maps }) => maps.epoch > EPOCHS_KEPT);
  await cluster.until(hasCaughtUp, 'every node to catch up');

  for (const { admin } of cluster.nodes) {
    const mapAt = (epoch: number) => cluster.settle(admin.map({ epoch }, 5_000));
    for (const epoch of [1, 64]) expect(unwrap(await mapAt(epoch)).epoch).toBe(epoch);
    for (const epoch of [2, 63]) expect(errorOf(await mapAt(epoch)).code).toBe('epoch_pruned');
    for (const epoch of [0, 9_999]) expect(errorOf(await mapAt(epoch)).code).toBe('not_found');
  }
});
