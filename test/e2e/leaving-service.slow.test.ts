/** Clients that never retry, behind a load balancer, while a node stops, is drained or is isolated. */
import { once } from 'node:events';
import { Agent, type IncomingMessage, request } from 'node:http';
import { Agent as HttpsAgent } from 'node:https';
import { text } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, it, onTestFinished } from 'vitest';
import { rawRequest } from '../../src/kv/chaos/support/raw-http.ts';
import { encodeCommand, RespClient } from '../../src/kv/chaos/support/resp-client.ts';
import { type Balancer, balancerForTest } from './support/balancer.ts';
import { type LocalCluster, type LocalNode, until } from './support/local-cluster.ts';
import { clusterForTest, outputOf } from './support/test-cluster.ts';

const LAG_MS = 4_000;
const WAIT_MS = 60_000;

/** Each integer in the replies acknowledges one increment of the key. */
const PIPELINES: ((key: string) => string[][])[] = [
  (key) => [['incr', key]],
  (key) => Array.from({ length: 20 }, () => ['incr', key]),
  (key) => [['multi'], ['incr', key], ['incr', key], ['exec']],
  (key) => [['eval', 'return redis.call("incr", KEYS[1])', '1', key]],
  (key) => [['ping'], ['incr', key]],
];

/** Runs 24 keep-alive HTTP connections, a client that connects for each request, and 20 Redis connections. */
function startClients(cluster: LocalCluster, balancer: Balancer) {
  const { ca, token = 'none' } = cluster.access;
  const failures: string[] = [];
  const acknowledged = new Map<string, number>();
  const rounds: number[] = [];
  const loops: Promise<void>[] = [];
  let isRunning = true;
  onTestFinished(() => {
    isRunning = false;
  });
  const repeat = async (pauseMs: number, round: () => Promise<void>): Promise<void> => {
    for (const id = rounds.push(0) - 1; isRunning; rounds[id]!++) {
      await round().catch((error) => failures.push(String(error)));
      if (pauseMs > 0) await sleep(pauseMs);
    }
  };

  for (let i = 0; i <= 24; i++) {
    const keepAlive = i < 24;
    const agent = ca ? new HttpsAgent({ keepAlive, ca }) : new Agent({ keepAlive });
    const options = { agent, method: 'PUT', headers: { Authorization: `Bearer ${token}` } };
    const put = async (): Promise<void> => {
      const sent = request(`${balancer.http}/v1/kv/k${i}`, options).end('v');
      const [response] = (await once(sent, 'response')) as [IncomingMessage];
      const body = await text(response);
      if (response.statusCode! > 201) failures.push(body);
    };
    loops.push(repeat([0, 500, 300, 700, 100][i % 5]!, put));
  }
  for (let i = 0; i < 20; i++) {
    const key = `counter${i}`;
    const commands = PIPELINES[i % PIPELINES.length]!(key);
    let client: RespClient | undefined;
    const increment = async (): Promise<void> => {
      if (!client?.socket.writable) client = await RespClient.connect(balancer.redis, cluster.access);
      client.write(commands.map(encodeCommand).join(''));
      // A command that meets the end of its connection gets no reply. It must then have had no effect.
      const replies = (await Promise.all(commands.map(() => client!.next().catch(() => null)))).flat();
      failures.push(...replies.map((reply) => JSON.stringify(reply)).filter((reply) => reply.startsWith('{"-"')));
      acknowledged.set(key, (acknowledged.get(key) ?? 0) + replies.filter(Number.isInteger).length);
    };
    loops.push(repeat(i < 8 ? 0 : 200, increment));
  }

  const progress = async (): Promise<void> => {
    const before = [...rounds];
    await until('all clients to go on', WAIT_MS, async () => rounds.every((count, id) => count > before[id]! + 1));
  };
  const expectNoFailure = async (): Promise<void> => {
    await progress();
    isRunning = false;
    await Promise.all(loops);
    expect([...new Set(failures)]).toEqual([]);
    const reader = await RespClient.connect(balancer.redis, cluster.access);
    expect(await reader.call('mget', ...acknowledged.keys())).toEqual([...acknowledged.values()].map(String));
  };
  return { progress, expectNoFailure };
}

const statusOf = async (node: LocalNode, path: string) => (await rawRequest(node.http, path)).status;

it.each([{ secure: false }, { secure: true }])('a restart fails no request (TLS: $secure)', async ({ secure }) => {
  const cluster = await clusterForTest({ redis: true, secure });
  const balancer = await balancerForTest(cluster, LAG_MS);
  const clients = startClients(cluster, balancer);
  await clients.progress();
  const node = await cluster.leaderOf('s1');
  expect(balancer.connectionsTo(node)).toBeGreaterThan(0);
  expect(await cluster.kill(node, 'SIGTERM')).toBe(0);
  await cluster.whenReady(node);
  await until('the node to get connections', WAIT_MS, async () => balancer.routesTo(node));
  await clients.expectNoFailure();
});

it('a drain fails no request, and ends when the node has no connections', async () => {
  const cluster = await clusterForTest({ nodes: 4, redis: true });
  const balancer = await balancerForTest(cluster, LAG_MS);
  const clients = startClients(cluster, balancer);
  await clients.progress();
  const node = await cluster.leaderOf('controller');
  expect(balancer.connectionsTo(node)).toBeGreaterThan(0);
  await outputOf(cluster, ['nodes', 'drain', node.id]);
  const remaining = balancer.connectionsTo(node);
  await clients.expectNoFailure();
  expect(remaining).toBe(0);
});

it('an isolated node turns unready, closes its connections, still serves operators, and recovers', async () => {
  const cluster = await clusterForTest({ redis: true });
  const [node, ...peers] = cluster.nodes as [LocalNode, ...LocalNode[]];
  await rawRequest(node.http, '/v1/kv/k', { method: 'PUT', body: 'v' });
  await until('the write to arrive', WAIT_MS, async () => (await statusOf(node, '/v1/kv/k?consistency=stale')) === 200);
  const [idle, subscriber] = [await RespClient.connect(node.redis!), await RespClient.connect(node.redis!)];
  await subscriber.call('subscribe', 'news');

  for (const peer of peers) peer.process!.kill('SIGSTOP');
  await until('the node to turn unready', 20_000, async () => (await statusOf(node, '/readyz?serving')) === 503);
  await Promise.all([idle.closed, subscriber.closed]);
  for (const path of ['/v1/kv/k?consistency=stale', '/v1/cluster', '/metrics', '/livez'])
    expect(await rawRequest(node.http, path), path).toMatchObject({ status: 200, headers: { connection: 'close' } });

  for (const peer of peers) peer.process!.kill('SIGCONT');
  await until('the node to keep connections', WAIT_MS, async () => {
    const { status, headers } = await rawRequest(node.http, '/readyz?serving');
    return status === 200 && headers.connection === 'keep-alive';
  });
});

it('a node without a load balancer does not wait for one', async () => {
  // The delay would outlast the test's timeout.
  const cluster = await clusterForTest({ nodes: 2, redis: true, config: { http: { unready_delay_ms: 300_000 } } });
  const client = await RespClient.connect(cluster.nodes[0]!.redis!);
  await client.call('set', 'k', 'v');
  expect(await cluster.kill(cluster.nodes[0]!, 'SIGTERM')).toBe(0);
});

it('a busy cluster that stops as a whole does not wait for its load balancer', async () => {
  const config = { http: { unready_delay_ms: 300_000 }, shutdown: { grace_ms: 600_000 } };
  const cluster = await clusterForTest({ nodes: 2, redis: true, config });
  await startClients(cluster, await balancerForTest(cluster, LAG_MS)).progress();
  expect(await Promise.all(cluster.nodes.map((node) => cluster.kill(node, 'SIGTERM')))).toEqual([0, 0]);
});
