/** Many clients whose transactions share a key, on four shards with latency between the nodes. */
import { expect, test } from 'vitest';
import { SimCluster } from '../../support/sim-cluster.ts';
import { TappedClient } from '../client/tapped-client.ts';
import { readAll, run, send, transfer } from './helpers.ts';

test.each([
  ['smallest', 'a'],
  ['largest', 'z'],
])('fails none of 30 plain clients that share their %s key, with 80 ms between nodes', async (_, shared) => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 4 });
  cluster.network.delayOfMs = () => 80;
  await cluster.scheduler.runFor(5_000);
  const statuses: number[] = [];
  const clients = Array.from({ length: 30 }, async (_, client) => {
    const options = { node: `n${1 + (client % 3)}`, timeout: '5s' };
    for (let i = 0; i < 10; i++)
      statuses.push((await send(cluster, transfer(shared, `orders/${client}/${i}`), options)).status);
  });
  await cluster.settle(Promise.all(clients), 120_000);
  expect(statuses.filter((status) => status !== 200)).toEqual([]);
  expect((await run(cluster, readAll([shared]))).results).toMatchObject([{ value: '-300' }]);
});

test('keeps the rate of transact() on one key as its calls are divided among more clients', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 4 });
  cluster.network.delayOfMs = () => 3;
  const durationsMs: number[] = [];
  for (const length of [1, 8, 32, 97]) {
    const clients = Array.from({ length }, () => new TappedClient(cluster).client);
    const startMs = cluster.scheduler.nowMs;
    const calls = Array.from({ length: 97 }, (_, i) =>
      clients[i % length]!.transact(async (tx) => {
        tx.putJson('merchant', ((await tx.getJson<number>('merchant'))?.value ?? 0) + 1);
        tx.incr(`customers/${i}`, -1);
      }),
    );
    await cluster.settle(Promise.all(calls), 120_000);
    durationsMs.push(cluster.scheduler.nowMs - startMs);
  }
  expect(Math.max(...durationsMs)).toBeLessThan(2.5 * durationsMs[0]!);
});
