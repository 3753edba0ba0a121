/** One of six shards loses its majority, while plain clients use all shards. */
import { expect, it, onTestFinished } from 'vitest';
import { RespClient } from '../../src/kv/chaos/support/resp-client.ts';
import { until } from './support/local-cluster.ts';
import { clusterForTest } from './support/test-cluster.ts';

/** Half of a request's timeout, which leaves a busy machine time for many requests that do not wait. */
const PROMPT_MS = 4_000;
const NOT_APPLIED = { '-': expect.stringMatching(/^(TRYAGAIN|ERR not applied:) /) };

it.each(['SIGKILL', 'SIGSTOP'] as const)('loses only the keys of the shard after %s', async (signal) => {
  const cluster = await clusterForTest({ nodes: 5, shards: 6, redis: true });
  const shards = (await cluster.clusterView()).shards.map(({ id, members }) => ({
    id,
    nodes: members.map(({ node }) => node),
  }));
  const lostWith = (pair: string[]) => shards.filter(({ nodes }) => pair.every((id) => nodes.includes(id)));
  const pairs = shards.flatMap(({ nodes }) => nodes.map((spared) => nodes.filter((id) => id !== spared)));
  const victims = pairs.find((pair) => lostWith(pair).length === 1)!;
  const shard = lostWith(victims)[0]!;
  const others = cluster.nodes.filter(({ id }) => !victims.includes(id));
  const urls = others.map((node) => cluster.endpoints[cluster.nodes.indexOf(node)]!);
  const statusOf = async (method: string, url: string, body: string) => (await fetch(url, { method, body })).status;

  const keys = new Map<string | null, string>();
  for (let i = 0; i < 100 && keys.size < shards.length; i++) {
    const response = await fetch(`${urls[0]}/v1/kv/redis/0/k${i}`, { method: 'PUT', body: '0' });
    expect(response.status).toBe(201);
    keys.set((await fetch(response.url)).headers.get('X-Quorate-Shard'), `k${i}`);
  }
  expect(keys.size).toBe(shards.length);
  const lost = keys.get(shard.id)!;
  const healthy = [...keys.values()].filter((key) => key !== lost);
  const clients = await Promise.all(others.map(({ redis }) => RespClient.connect(redis!)));
  for (const client of clients) {
    onTestFinished(() => client.close());
    await client.call('EVAL', 'return 1', 0);
  }

  const processes = victims.map((id) => cluster.node(id).process!);
  for (const process of processes) process.kill(signal);
  const grants = Array.from({ length: 60 }, (_, i) => statusOf('POST', `${urls[i % 3]}/v1/leases`, '{"ttl":"60s"}'));
  expect.soft((await Promise.all(grants)).filter((status) => status !== 201)).toEqual([]);
  // This request ends when the outage is longer than the default timeout.
  expect((await fetch(`${urls[0]}/v1/kv/redis/0/${lost}?timeout=11s`)).status).toBe(503);

  for (const [i, client] of clients.entries()) {
    const startMs = performance.now();
    expect(await statusOf('PUT', `${urls[i]}/v1/kv/redis/0/${lost}`, '1')).toBe(503);
    for (const command of [
      ['GET', lost],
      ['MSET', healthy[0]!, 1, lost, 1],
      ['EVAL', "return redis.call('INCR', KEYS[1])", 1, lost],
      ['EVAL', "return redis.call('INCR', ARGV[1])", 0, lost],
    ]) {
      const replies = await client.pipeline([command, ...healthy.map((key) => ['GET', key])]);
      expect(replies).toEqual([NOT_APPLIED, ...healthy.map(() => '0')]);
      expect(performance.now() - startMs).toBeLessThan(PROMPT_MS);
    }
  }

  if (signal === 'SIGSTOP') for (const process of processes) process.kill('SIGCONT');
  else cluster.startNode(cluster.node(victims[0]!));
  await until('the shard to return', 60_000, async () => (await fetch(`${urls[0]}/v1/kv/redis/0/${lost}`)).ok);
  expect(await Promise.all(clients.map((client) => client.call('GET', lost)))).toEqual(['0', '0', '0']);
});
