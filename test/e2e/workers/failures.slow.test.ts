/** Workers and supervisors that hang or cannot start. The tests share a cluster, and run in order. */
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest';
import { parse, stringify } from 'yaml';
import { hasEnded, signalProcess } from '../../../src/kv/chaos/testbed/worker-pids.ts';
import { LocalCluster, type LocalNode, until } from '../support/local-cluster.ts';
import { failure, outputOf, runOn } from '../support/test-cluster.ts';
import { setWorkers, whenStrict } from './support.ts';

const LIMIT_MS = 20_000;
let cluster: LocalCluster;

beforeAll(async () => {
  cluster = await LocalCluster.start({ workers: 2, maxWorkers: 3, shards: 2, config: { memory: '1GiB' } });
});
afterAll(() => cluster?.close());

/** Stops the second worker of a running node, and returns its pid. */
async function stopWorker(node: LocalNode): Promise<number> {
  await cluster.whenReady(node);
  const pid = cluster.workerPids(node).get(2)!;
  signalProcess(pid, 'SIGSTOP');
  onTestFinished(() => void (hasEnded(pid) || signalProcess(pid, 'SIGCONT')));
  return pid;
}

const whenLogged = (node: LocalNode, text: string): Promise<string> =>
  until(text, LIMIT_MS, async () =>
    cluster
      .logOf(node)
      .split('\n')
      .find((line) => line.includes(text)),
  );

it("shows the other worker's figures and its share of the memory while one hangs", async () => {
  await stopWorker(cluster.node('n3'));
  const text = await outputOf(cluster, ['nodes', 'list', '--workers']);
  expect(text).toMatch(/^n3@1 .* of 512(\.0)? ?MiB/m);
  expect(text).toMatch(/^n3@2 +no response/m);
  expect(text).toMatch(/^n3 .* of 1(\.0+)? ?GiB/m);
});

it('reports a node whose supervisor hangs', async () => {
  const supervisor = cluster.node('n3').process!;
  supervisor.kill('SIGSTOP');
  onTestFinished(() => void supervisor.kill('SIGCONT'));
  const { admin } = cluster.connect({ endpoints: [cluster.node('n1').http], direct: false });
  await expect
    .poll(async () => (await admin.cluster()).health, { timeout: LIMIT_MS, interval: 500 })
    .toBe("n3 is degraded: the node's main process does not respond, and accepts no connections");
  supervisor.kill('SIGCONT');
  await whenStrict(cluster);
});

it.runIf(process.platform === 'linux')('leaves no stopped worker behind after SIGKILL', async () => {
  const node = cluster.node('n3');
  const pid = await stopWorker(node);
  node.process!.kill('SIGKILL');
  await cluster.whenExited(node);
  await until('the worker to end', LIMIT_MS, async () => hasEnded(pid));
});

it('logs the wait for a stopped worker, and kills it at a second signal', async () => {
  const node = cluster.node('n3');
  const pid = await stopWorker(node);
  node.process!.kill('SIGTERM');
  expect(await whenLogged(node, 'worker does not respond; waiting for it to stop')).toContain('"worker":2');
  expect(await cluster.kill(node, 'SIGTERM')).toBe(143);
  await until('the worker to end', LIMIT_MS, async () => hasEnded(pid));
});

it('reports an added worker that cannot start, and why', async () => {
  const node = cluster.node('n3');
  await cluster.kill(node);
  const config = parse(readFileSync(node.configFile, 'utf8'));
  // This shortens the stop in the next test.
  writeFileSync(
    node.configFile,
    stringify({ ...config, disk: { stall_timeout_ms: 0 }, shutdown: { grace_ms: 1_000 } }),
  );
  const port = Number(config.listen.peer.split(':')[1]) + 2;
  const squatter = createServer((socket) => socket.destroy()).listen(port, '127.0.0.1');
  onTestFinished(() => void squatter.close());
  await once(squatter, 'listening');
  setWorkers(node, 3);
  cluster.startNode(node);
  expect(JSON.parse(await whenLogged(node, '"worker":3,"cause"'))).toMatchObject({
    error: expect.stringMatching(/EADDRINUSE.*worker 3 listens on the port of listen.peer plus 2/),
  });
  expect(await runOn(cluster, ['status', '--strict'])).toMatchObject(failure('n3@3 has not joined'));
  squatter.close();
  await whenStrict(cluster);
});

it('logs that it kills a worker that does not stop in time', async () => {
  const node = cluster.node('n3');
  const pid = await stopWorker(node);
  expect(await cluster.kill(node, 'SIGTERM')).toBe(0);
  expect(JSON.parse(await whenLogged(node, 'worker_killed'))).toMatchObject({ worker: 2, pid });
});

it("names the node to use instead of a worker's id", async () => {
  for (const command of ['nodes drain --yes', 'nodes replace --yes', 'nodes ok-to-stop', 'shards members s1 --add'])
    expect((await runOn(cluster, [...command.split(' '), 'n1@2'])).err).toContain(
      'n1@2 is a worker, so use its node "n1"',
    );
});
