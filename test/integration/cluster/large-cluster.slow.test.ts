/** Checks that what a node sends grows at most linearly with the cluster. `npm run bench -- nodes-sim` has 100 nodes. */
import { expect, it } from 'vitest';
import { runScenario } from '../../bench/nodes/scenario.ts';
import { withSimulation } from '../../bench/nodes/simulated.ts';
import { nodeIds } from '../../bench/nodes/testbed.ts';
import { measureTraffic } from '../../bench/nodes/traffic.ts';
import { SimCluster } from '../../support/sim-cluster.ts';

/** The mean traffic of a node per running peer, with all nodes up and with a third of them down. */
async function trafficPerPeer(nodes: number) {
  const cluster = await SimCluster.healthy({ nodes, shards: 1 });
  const measure = async (): Promise<Map<string, number>> => {
    await cluster.scheduler.runFor(5_000);
    const traffic = await measureTraffic(cluster.network, () => cluster.scheduler.runFor(5_000));
    const rates = [...traffic].flatMap(([kind, { mean }]) =>
      Object.entries(mean).map(([unit, rate]) => [`${kind} ${unit}`, rate / (cluster.nodes.length - 1)] as const),
    );
    return new Map(rates);
  };
  const healthy = await measure();
  for (const id of nodeIds(nodes).slice(-nodes / 3)) cluster.kill(id);
  return { healthy, degraded: await measure() };
}

it('sends each peer no more with 24 nodes than with 9', async () => {
  const [small, large] = [await trafficPerPeer(9), await trafficPerPeer(24)];
  for (const state of ['healthy', 'degraded'] as const) {
    expect(large[state].get('Hello bytes')).toBeGreaterThan(0);
    // The margin allows for node ids with two digits.
    for (const [kind, rate] of large[state])
      expect.soft(rate, `${kind}, ${state}`).toBeLessThan(1.02 * small[state].get(kind)!);
  }
});

it('does not contact every node for each of many concurrent changes', async () => {
  const nodes = 18;
  const cluster = await SimCluster.healthy({ nodes, shards: 18 });
  const { admin } = cluster.node('n1');
  const traffic = await measureTraffic(cluster.network, async () => {
    for (const id of nodeIds(nodes).slice(6)) void admin.removeNode({ id }, 8_000);
    await cluster.scheduler.runFor(200);
  });
  expect(cluster.controller().map()!.draining).toHaveLength(12);
  const perPeer = (kind: string): number => (0.2 * traffic.get(kind)!.busiest.messages) / (nodes - 1);
  expect.soft(perPeer('Hello')).toBeLessThan(5);
  expect.soft(perPeer('DiskUse')).toBeLessThan(5);
});

it('grows, reshards, loses a zone and shrinks without a lost write or a failure in a planned step', async () => {
  const { writes, violations } = await withSimulation({ shards: 6, seed: 1, onTraffic: () => {} }, (bed) =>
    runScenario(bed, { nodes: 9, shards: 9, rate: 10, restMs: 1_000 }),
  );
  expect(violations).toEqual([]);
  expect(writes).toBeGreaterThan(100);
});
