/** 32 connections on three nodes increment one key through a script, while shards split and merge and leaders die. */
import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest';
import { type Resp, RespClient } from '../../../src/kv/chaos/support/resp-client.ts';
import { LocalCluster, type LocalNode, until } from '../support/local-cluster.ts';
import { startReshard, waitForPlan } from '../support/resharding.ts';

const SCRIPT = "local n = (redis.call('GET', KEYS[1]) or 0) + 1; redis.call('SET', KEYS[1], n); return n";
const CONNECTIONS = 32;
const RECONNECT_MS = 50;
/** Its slot, 15,798, belongs to another shard after each plan. */
const KEY = 'counter';

let cluster: LocalCluster;

beforeAll(async () => {
  cluster = await LocalCluster.start({ redis: true, shards: 1 });
});
afterAll(() => cluster?.close());

async function callOnce(...args: string[]): Promise<Resp> {
  const client = await RespClient.connect(cluster.nodes[0]!.redis!);
  return client.call(...args).finally(() => client.close());
}

async function shardOfKey(): Promise<string | null> {
  return (await fetch(`${cluster.endpoints[0]}/v1/kv/redis/0/${KEY}`)).headers.get('X-Quorate-Shard');
}

/** Resets the counter and starts the connections. Each stays with its node, and returns to it after a kill. */
async function startIncrements() {
  await callOnce('SET', KEY, '0');
  const counts = { attempted: 0, disconnected: 0, sums: [] as number[], errors: [] as Resp[] };
  let isStopped = false;
  const work = async (node: LocalNode): Promise<void> => {
    while (!isStopped) {
      const client = await RespClient.connect(node.redis!).catch(() => sleep(RECONNECT_MS, null));
      while (client !== null && !isStopped) {
        counts.attempted++;
        const reply = await client.call('EVAL', SCRIPT, 1, KEY).catch(() => undefined);
        if (reply === undefined) {
          counts.disconnected++;
          break;
        }
        if (typeof reply === 'number') counts.sums.push(reply);
        else counts.errors.push(reply);
      }
      client?.close();
    }
  };
  const workers = Array.from({ length: CONNECTIONS }, (_, i) => work(cluster.nodes[i % cluster.nodes.length]!));
  const stop = async (): Promise<void> => {
    isStopped = true;
    await Promise.all(workers);
  };
  onTestFinished(stop);
  return {
    async progress(): Promise<void> {
      const target = counts.sums.length + 10 * CONNECTIONS;
      await until('further increments', 30_000, async () => counts.sums.length >= target);
    },
    async finish() {
      await stop();
      const { sums, ...others } = counts;
      const result = { ...others, acknowledged: sums.length, final: Number(await callOnce('GET', KEY)) };
      expect(new Set(sums).size, 'every increment returns another sum').toBe(sums.length);
      return result;
    },
  };
}

it('fails no call, and loses no increment, during a split and a merge', async () => {
  const load = await startIncrements();
  for (const shards of [2, 1]) {
    await load.progress();
    const before = await shardOfKey();
    expect(await waitForPlan(cluster, (await startReshard(cluster, shards)).id)).toMatchObject({ state: 'done' });
    expect(await shardOfKey()).not.toBe(before);
  }
  await load.progress();
  const { attempted, acknowledged, final, errors, disconnected } = await load.finish();
  expect({ errors, disconnected, acknowledged, final }).toEqual({
    errors: [],
    disconnected: 0,
    acknowledged: attempted,
    final: attempted,
  });
});

it('keeps every acknowledged increment while leaders are killed too', async () => {
  const load = await startIncrements();
  for (const shards of [2, 1]) {
    await load.progress();
    const leader = await cluster.leaderOf((await shardOfKey())!);
    const { id } = await startReshard(cluster, shards);
    await cluster.kill(leader);
    await load.progress();
    await cluster.whenReady(leader);
    expect(await waitForPlan(cluster, id)).toMatchObject({ state: 'done' });
  }
  const { attempted, acknowledged, final, errors, disconnected } = await load.finish();
  expect(final).toBeGreaterThanOrEqual(acknowledged);
  expect(final).toBeLessThanOrEqual(attempted);
  expect(disconnected).toBeGreaterThan(0);
  // Only the connections of a killed node notice.
  expect(errors).toEqual([]);
});
