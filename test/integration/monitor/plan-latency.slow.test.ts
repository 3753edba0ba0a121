/** The longest pause and the clients' latency in a plan's status. */
import { expect, it } from 'vitest';
import { put, SimCluster, unwrap } from '../../support/sim-cluster.ts';

const status = async (cluster: SimCluster, node: string, id: string) =>
  unwrap(await cluster.settle(cluster.node(node).admin.plan({ id }, 8_000)));

const startMove = async (cluster: SimCluster, limits: { max_rate_bytes?: number } = {}) =>
  unwrap(
    await cluster.settle(
      cluster.node('n1').admin.move({ slots: '0-8000', to: 's2', dry_run: false, ...limits }, 8_000),
    ),
  );

/** Stands in for the HTTP server, which the simulated nodes lack. */
function record(cluster: SimCluster, node: string, count: number, latencyMs: number, operation = 'get'): void {
  for (let i = 0; i < count; i++) cluster.node(node).monitor.requests.recordRequest(operation, 200, latencyMs);
}

/** Starts a move that takes several seconds. */
async function clusterWithSlowMove(nodes: number) {
  const cluster = await SimCluster.healthy({ nodes, shards: 2 });
  await cluster.settle(
    Promise.all(Array.from({ length: 20 }, (_, i) => cluster.send('n1', put(`k${i}`, 'x'.repeat(500))))),
  );
  for (const node of cluster.machines.keys()) record(cluster, node, 100, 2);
  await cluster.scheduler.runFor(500);
  return { cluster, id: (await startMove(cluster, { max_rate_bytes: 1_024 })).id };
}

it('reports the longest pause, and that there were no clients', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
  const { id, longest_pause_ms } = await startMove(cluster);
  expect(longest_pause_ms).toBeNull();
  for (const operation of ['admin', 'probe', 'watch']) record(cluster, 'n1', 1, 5, operation);
  await cluster.untilPlanEnds();
  const { receipts } = unwrap(
    await cluster.settle(cluster.node('n1').admin.receipts({ id, after: 0, limit: 1_000 }, 8_000)),
  );
  const none = { requests: 0, p99_ms: null, max_ms: null };
  expect(await status(cluster, 'n2', id)).toMatchObject({
    longest_pause_ms: Math.round(Math.max(...receipts.map(({ pause_ms }) => pause_ms!))),
    client_latency: { before: none, during: none, missing_nodes: [] },
  });
});

it('sums all nodes, even if nobody asks until long after the plan', async () => {
  const { cluster, id } = await clusterWithSlowMove(4);
  record(cluster, 'n1', 990, 4);
  record(cluster, 'n4', 9, 32, 'batch');
  record(cluster, 'n3', 1, 64, 'put');
  record(cluster, 'n2', 10, 16, 'txn');
  await cluster.untilPlanEnds();
  for (let i = 0; i < 2; i++) {
    await cluster.scheduler.runFor(62_000);
    for (const node of cluster.machines.keys()) record(cluster, node, 100, 900);
  }
  expect((await status(cluster, 'n4', id)).client_latency).toEqual({
    before: { requests: 400, p99_ms: 2, max_ms: 2 },
    during: { requests: 1_010, p99_ms: 16, max_ms: 64 },
    missing_nodes: [],
  });
});

it("survives the loss of the controller's leader, and names the node whose share is lost", {
  tags: 'slow',
}, async () => {
  const { cluster, id } = await clusterWithSlowMove(3);
  const leader = cluster.leaderOf(0)!;
  const other = leader === 'n1' ? 'n2' : 'n1';
  record(cluster, other, 50, 8);
  expect(await status(cluster, other, id)).toMatchObject({
    state: 'running',
    client_latency: { during: { requests: 50 } },
  });
  cluster.kill(leader);
  await cluster.untilPlanEnds();
  const expected = { before: { requests: 200 }, during: { requests: 50, p99_ms: 8 }, missing_nodes: [leader] };
  expect((await status(cluster, other, id)).client_latency).toMatchObject(expected);
  await cluster.start(leader);
  await cluster.untilHealthy();
  expect((await status(cluster, leader, id)).client_latency).toMatchObject(expected);
});
