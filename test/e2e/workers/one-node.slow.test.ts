/** A node with several workers, as its clients and its operator see it. The tests share a cluster, and run in order. */
import { rmSync } from 'node:fs';
import { request } from 'node:https';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest';
import type { ReadinessView } from '../../../src/kv/api/index.ts';
import { jsonOf, rawRequest } from '../../../src/kv/chaos/support/raw-http.ts';
import { hasEnded, signalProcess } from '../../../src/kv/chaos/testbed/worker-pids.ts';
import { LocalCluster, until } from '../support/local-cluster.ts';
import { failure, outputOf, runOn } from '../support/test-cluster.ts';
import { acceptingWorkers, requestAnew, SETTLE_MS, whenStrict, whenView, workerCounts } from './support.ts';

let cluster: LocalCluster;
const KEYS = Array.from({ length: 30 }, (_, i) => `k${i}`);

beforeAll(async () => {
  cluster = await LocalCluster.start({
    workers: 3,
    shards: 3,
    secure: true,
    redis: true,
    config: { memory: '1.5GiB' },
  });
  const client = cluster.connect();
  await Promise.all(KEYS.map((key) => client.put(key, key)));
});
afterAll(() => cluster?.close());

async function expectKeys(): Promise<void> {
  const client = cluster.connect();
  for (const key of KEYS) expect((await client.get(key))?.value.toString()).toBe(key);
}

const scrape = async (id: string): Promise<string> => String((await requestAnew(cluster.node(id), '/metrics')).body);
const seriesOf = (text: string, name: string): string[] => text.match(new RegExp(`^${name}\\{.*`, 'gm')) ?? [];

it('starts with one replica on each worker, and one leader and controller member on each node', async () => {
  const view = await cluster.clusterView();
  expect([view.epoch, workerCounts(view), view.controller.members]).toEqual([1, [3, 3, 3], ['n1', 'n2', 'n3']]);
  const replicas = view.shards.flatMap(({ members }) => members.map(({ node, worker }) => `${node}@${worker}`));
  expect(replicas.sort()).toEqual(view.nodes.flatMap(({ workers }) => workers!.map(({ id }) => id)));
  expect(view.health).toBe('all 3 shards serve on 3 healthy nodes');
  expect(await outputOf(cluster, ['status'])).not.toContain('@');
  expect(await outputOf(cluster, ['nodes', 'list', '--workers'])).toMatch(/^n2@3 +healthy +s3 /m);
  expect(await acceptingWorkers(cluster.node('n1'))).toEqual([1, 2, 3]);
});

it('names only nodes in the responses of the admin API', async () => {
  const { admin } = cluster.connect();
  const responses = [
    await admin.map(),
    await admin.members('s3'),
    await admin.locate('k1'),
    await admin.compaction(),
    await admin.upgradeStatus(),
    await admin.reshard({ shards: 4, dryRun: true }),
    await admin.transferLeader('s3', 'n1'),
  ];
  expect(JSON.stringify(responses)).not.toContain('@');
  const { nodes } = await admin.stats();
  expect(nodes.map(({ id, workers, memory }) => [id, workers?.length, memory?.limit_bytes])).toEqual(
    ['n1', 'n2', 'n3'].map((id) => [id, 3, 1.5 * 2 ** 30]),
  );
});

it('reports all workers in one scrape, and divides the memory among them', async () => {
  const text = await scrape('n2');
  expect(seriesOf(text, 'quorate_memory_budget_bytes')).toEqual(
    [1, 2, 3].map((worker) => `quorate_memory_budget_bytes{node="n2",worker="${worker}"} ${2 ** 29}`),
  );
  expect(seriesOf(text, 'quorate_disk_size_bytes')).toEqual([expect.stringContaining('{node="n2"}')]);
  expect(seriesOf(text, 'quorate_peer_up')).toEqual(
    ['n1', 'n3'].map((peer) => `quorate_peer_up{node="n2",peer="${peer}"} 1`),
  );
  expect(text.match(/^# TYPE quorate_ready /gm)).toHaveLength(1);
});

it("sends our client's requests to the leader's worker, and redirects no request within a node", async () => {
  const client = cluster.connect();
  const { shard } = await client.admin.locate('aimed');
  // The leader may change, while the cluster balances after an earlier transfer.
  await until('twenty direct requests in a row', SETTLE_MS, async () => {
    const { leader, leader_worker: worker } = (await cluster.clusterView()).shards.find(({ id }) => id === shard)!;
    if (leader === null) return false;
    const operations = async (): Promise<number> =>
      Number(
        seriesOf(await scrape(leader), 'quorate_operations_total')
          .find((line) => line.includes(`worker="${worker}"`))
          ?.split(' ')[1],
      );
    const before = await operations();
    for (let i = 0; i < 20; i++) await client.put('aimed', 'x');
    return (await operations()) - before === 20;
  });
  const { leader } = await client.admin.locate('aimed');
  for (let i = 0; i < 3; i++)
    expect((await requestAnew(cluster.node(leader!), '/v1/kv/aimed', { 'X-Quorate-No-Forward': '1' })).status).toBe(
      200,
    );
});

it("applies a role's limits to the whole node", async () => {
  const { admin } = cluster.connect();
  await outputOf(cluster, ['roles', 'put', 'small', '--read', 'k', '--max-rate', '10', '--max-watches', '2']);
  const [first, second] = [
    await admin.createToken({ name: 'a', roles: ['small'] }),
    await admin.createToken({ name: 'b', roles: ['small'] }),
  ];
  const node = cluster.node('n1');

  const startMs = performance.now();
  let admitted = 0;
  for (let i = 0; i < 90; i++)
    if ((await requestAnew(node, '/v1/kv/k1', { Authorization: `Bearer ${first.token}` })).status === 200) admitted++;
  // A second's worth may come at once. Each worker may admit one more before it has heard from the others.
  expect(admitted).toBeLessThanOrEqual(10 + (performance.now() - startMs) / 100 + 3);
  expect(admitted).toBeGreaterThanOrEqual(10);

  const watch = (): Promise<number> =>
    new Promise((resolve, reject) => {
      const options = { agent: false, ca: cluster.access.ca, headers: { Authorization: `Bearer ${second.token}` } };
      const sent = request(`${node.http}/v1/watch?prefix=k`, options, ({ statusCode }) => resolve(statusCode!));
      sent.on('error', reject).end();
      onTestFinished(() => void sent.destroy());
    });
  expect([await watch(), await watch(), await watch(), await watch()]).toEqual([200, 200, 429, 429]);
});

it('responds without a stuck worker, and restarts a crashed one while the others serve', async () => {
  const node = cluster.node('n3');
  const pids = cluster.workerPids(node);
  signalProcess(pids.get(2)!, 'SIGSTOP');
  onTestFinished(() => void signalProcess(pids.get(2)!, 'SIGCONT'));
  // The one connection that the stuck worker is given stays unanswered.
  await Promise.allSettled([1, 2, 3].map(() => requestAnew(node, '/livez')));
  expect(seriesOf(await scrape('n3'), 'quorate_worker_up')).toContain('quorate_worker_up{node="n3",worker="2"} 0');
  const { checks } = jsonOf<ReadinessView>(await requestAnew(node, '/readyz?verbose'));
  expect(checks.filter(({ ok }) => !ok)).toContainEqual(expect.objectContaining({ name: 'process', worker: 2 }));
  expect((await requestAnew(node, '/readyz?serving')).status).toBe(200);
  expect(await acceptingWorkers(node)).toEqual([1, 3]);
  const view = await whenView(cluster, 'n3 to be degraded', ({ nodes }) => nodes[2]!.state === 'degraded');
  expect(view.health).toMatch(/n3@2 is (suspect|down)/);
  expect(await runOn(cluster, ['nodes', 'ok-to-stop', 'n1'])).toMatchObject(failure('not safe to stop n1'));

  signalProcess(pids.get(2)!, 'SIGKILL');
  await expectKeys();
  await cluster.whenReady(node);
  const after = cluster.workerPids(node);
  expect([1, 2, 3].map((worker) => after.get(worker) === pids.get(worker))).toEqual([true, false, true]);
  await whenStrict(cluster);
});

it('leaves no worker running after SIGKILL, and replaces the node as a whole', async () => {
  const node = cluster.node('n2');
  const pids = [...cluster.workerPids(node).values()];
  node.process!.kill('SIGKILL');
  await until('the workers to end', SETTLE_MS, async () => node.process === null && pids.every(hasEnded));
  rmSync(node.dataDir, { recursive: true });
  cluster.startNode(node);
  await whenView(cluster, 'the advice', ({ health }) =>
    health.includes("n2 is running without its data: run 'quorate nodes replace n2'"),
  );
  await outputOf(cluster, ['nodes', 'replace', 'n2', '--yes']);
  await whenStrict(cluster);
  const { shards } = await cluster.clusterView();
  expect(shards.map(({ members }) => members.find((member) => member.node === 'n2')?.worker).sort()).toEqual([1, 2, 3]);
  await expectKeys();
});

it('replaces only the worker that has lost its data', async () => {
  const node = cluster.node('n1');
  const before = (await cluster.clusterView()).nodes[0]!.incarnation;
  await cluster.kill(node, 'SIGTERM');
  rmSync(join(node.dataDir, 'workers/3'), { recursive: true });
  cluster.startNode(node);
  await whenView(cluster, 'the advice', ({ health }) =>
    health.includes("n1@3 is running without its data: run 'quorate nodes replace n1'"),
  );
  expect(await acceptingWorkers(node)).toEqual([1, 2]);
  await outputOf(cluster, ['nodes', 'replace', 'n1', '--yes']);
  await whenStrict(cluster);
  expect((await cluster.clusterView()).nodes[0]!.incarnation).toBe(before);
});

it('drains a node as a whole', async () => {
  expect(await runOn(cluster, ['nodes', 'drain', 'n1', '--yes'])).toMatchObject(failure('only 2 nodes would be left'));
  await cluster.whenReady(await cluster.join('n4'));
  await outputOf(cluster, ['nodes', 'drain', 'n1', '--yes']);
  const node = cluster.node('n1');
  await until('the other workers to be stopped', SETTLE_MS, async () => cluster.workerPids(node).size === 1);
  expect((await rawRequest(node.http, '/readyz')).status).toBe(503);
  expect(await cluster.kill(node, 'SIGTERM')).toBe(0);
  cluster.forget(node);
  await whenStrict(cluster);
  const view = await cluster.clusterView();
  expect([view.nodes.map(({ id }) => id), workerCounts(view)]).toEqual([
    ['n2', 'n3', 'n4'],
    [3, 3, 3],
  ]);
  await expectKeys();
});

it('recovers from the loss of two nodes by their names', async () => {
  const lost = ['n3', 'n4'].map((id) => cluster.node(id));
  await Promise.all(lost.map((node) => cluster.kill(node)));
  const { admin } = cluster.connect({ endpoints: [cluster.node('n2').http], direct: false });
  const request = { lost: ['n3', 'n4'], timeoutMs: 60_000 };
  const preview = await until('a preview', SETTLE_MS, () => admin.recover(request));
  expect(preview).toMatchObject({ lost: ['n3', 'n4'], survivors: ['n2'] });
  await admin.recover({ ...request, confirm: preview.confirm! });
  for (const node of lost) {
    rmSync(node.dataDir, { recursive: true });
    cluster.startNode(node);
  }
  await whenStrict(cluster);
  await expectKeys();
});
