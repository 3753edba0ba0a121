/** Cluster-wide statistics. */
import { expect, it } from 'vitest';
import { SimCluster, unwrap } from '../../support/sim-cluster.ts';

const stats = async (cluster: SimCluster, window_s = 300) =>
  unwrap(await cluster.settle(cluster.node('n1').admin.stats({ window_s }, 8_000)));

/** Records fast reads on n1, and slow failures on n2, whose clock is an hour ahead. */
async function clusterWithTraffic(): Promise<SimCluster> {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
  cluster.machine('n2').clock!.jumpWall(3_600_000);
  await cluster.scheduler.runFor(10_500 - (cluster.machine('n1').clock!.wallMs() % 2_000));
  for (let i = 0; i < 90; i++) cluster.node('n1').monitor.requests.recordRequest('get', 200, 0.7);
  for (let i = 0; i < 10; i++) cluster.node('n2').monitor.requests.recordRequest('get', 503, 70);
  cluster.node('n1').monitor.requests.recordRequest('probe', 503, 1);
  await cluster.put('n3', 'k', 'v');
  await cluster.scheduler.runFor(20_000);
  return cluster;
}

const BUSY_SAMPLE = {
  operations_per_s: 0.5,
  key_writes_per_s: 0.5,
  errors_per_s: 5,
  reads: { per_s: 50, p50_ms: 0.778, p95_ms: 75, p99_ms: 95 },
  writes: { per_s: 0, p50_ms: null },
};

it('sums the history of all nodes on the first request', async () => {
  const cluster = await clusterWithTraffic();
  cluster.machine('n2').disk.limitTo(2 ** 30);
  const { samples, nodes, missing_nodes } = await stats(cluster);
  expect(samples).toHaveLength(150);
  expect(samples.at(-10)).toMatchObject(BUSY_SAMPLE);
  expect(missing_nodes).toEqual([]);
  expect(nodes[1]).toMatchObject({ id: 'n2', disk: { total_bytes: 2 ** 30, low: false } });
  expect(nodes.map(({ clock_offset_ms }) => Math.abs(Math.round(clock_offset_ms / 1_000)))).toEqual([0, 3_600, 0]);
  expect(nodes[1]!.disk.data_bytes).toBeGreaterThan(0);
  expect((await stats(cluster, 21)).samples).toEqual(samples.slice(-11));
});

it('responds without a quorum, and keeps the past traffic of failed nodes', { tags: 'slow' }, async () => {
  const cluster = await clusterWithTraffic();
  await stats(cluster);
  cluster.isolate('n1');
  const { samples, nodes, missing_nodes } = await stats(cluster);
  expect(samples.filter(({ reads }) => reads.per_s > 0)).toMatchObject([BUSY_SAMPLE]);
  expect([nodes.map(({ id }) => id), missing_nodes]).toEqual([['n1'], ['n2', 'n3']]);
});
