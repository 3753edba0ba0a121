/** A link starts to drop packets while requests are in flight, and later delivers what it has held back. */
import { expect, it, onTestFinished, vi } from 'vitest';
import { NodeLiveness } from '../../../src/kv/cluster/peers/node-liveness.ts';
import { SimCluster } from '../../support/sim-cluster.ts';
import { latenciesDuring } from '../../support/sim-latencies.ts';

const CLIENTS = { nodes: ['n1', 'n2', 'n1', 'n2'], pauseMs: 500 };

it.each([
  { nodes: 3, oneWay: false, forMs: 13_000 },
  { nodes: 3, oneWay: true, forMs: 9_000 },
  { nodes: 5, oneWay: true, forMs: 3_000 },
])('fails no request and applies none twice: %o', async ({ nodes, oneWay, forMs }) => {
  const cluster = await SimCluster.healthy({ nodes, shards: nodes, seed: forMs });
  const longestMs = await latenciesDuring(cluster, CLIENTS, async () => {
    cluster.network.partition('n1', 'n2', oneWay);
    await cluster.scheduler.runFor(forMs);
    cluster.heal();
    await cluster.scheduler.runFor(4_000);
  });
  expect(Object.entries(longestMs).filter(([, ms]) => ms > 2_000)).toEqual([]);
});

it('does not take nodes that pause for a broken link', async () => {
  const marked = vi.spyOn(NodeLiveness.prototype, 'markLinkBroken');
  const tested = vi.spyOn(NodeLiveness.prototype, 'peersReaching');
  onTestFinished(() => void vi.restoreAllMocks());
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 3, seed: 1 });
  await latenciesDuring(cluster, CLIENTS, async () => {
    tested.mockClear();
    for (let i = 0; i < 9; i++) {
      const clock = cluster.machine(`n${1 + (i % 3)}`).clock!;
      clock.pause();
      await cluster.scheduler.runFor(700);
      clock.resume();
      await cluster.scheduler.runFor(100);
    }
  });
  expect(tested).toHaveBeenCalled();
  expect(marked).not.toHaveBeenCalled();
});
