/** What an application can do on one shard, it can do on many. */
import { describe, expect, test } from 'vitest';
import type { QuorateClient } from '../../../src/kv/client/index.ts';
import { SimCluster } from '../../support/sim-cluster.ts';
import { TappedClient } from './tapped-client.ts';

const KIB = 1024;

async function onShards(shards: number, play: (client: QuorateClient) => Promise<void>): Promise<void> {
  const cluster = await SimCluster.healthy({ nodes: 3, shards });
  await cluster.settle(play(new TappedClient(cluster).client), 120_000);
}

type Sizes = readonly (readonly [key: string, bytes: number])[];

const keys = (length: number, bytes: number, nameOf: (number: string) => string): Sizes =>
  Array.from({ length }, (_, i) => [nameOf(String(i).padStart(4, '0')), bytes]);

async function store(client: QuorateClient, prefix: string, sizes: Sizes): Promise<void> {
  await Promise.all(sizes.map(([key, bytes]) => client.put(prefix + key, 'x'.repeat(bytes))));
}

describe.each([1, 32])('on %i shards', (shards) => {
  test('snapshots() reads any prefix that fits a page', () =>
    onShards(shards, async (client) => {
      const prefixes: Record<string, Sizes> = {
        'one large value/': [['0', 600 * KIB], ...keys(999, 10, (n) => n)],
        'one hash tag/': keys(1_000, 4_000, (n) => `{tag}${n}`),
        'unequal hash tags/': [0, 1, 2, 3, 4, 5].flatMap((i) => keys(2 ** i, 60 * KIB, (n) => `{${i}}${n}`)),
      };
      for (const [prefix, sizes] of Object.entries(prefixes)) {
        await store(client, prefix, sizes);
        const states = client.snapshots({ prefix });
        expect((await states.next()).value!.size, prefix).toBe(sizes.length);
        await states.return();
      }
    }));

  test('a list page ends only at its limit or at 4 MiB, in both directions', () =>
    onShards(shards, async (client) => {
      await store(
        client,
        'small/',
        [0, 1, 2].flatMap((i) => keys(700, 1, (n) => `{${i}}${n}`)),
      );
      await store(
        client,
        'large/',
        [0, 1, 2, 3, 4, 5].flatMap((i) => keys(6, 400 * KIB, (n) => `{${i}}${n}`)),
      );
      for (const reverse of [false, true]) {
        const small = await client.listPage({ prefix: 'small/', pageSize: 1_000, reverse });
        const large = await client.listPage({ prefix: 'large/', pageSize: 1_000, reverse });
        expect([small.items.length, large.items.length]).toEqual([1_000, 10]);
      }
    }));

  test('a transaction that writes on many shards can read a large value', () =>
    onShards(shards, async (client) => {
      await client.put('large', 'x'.repeat(60 * KIB));
      const txn = client.txn().get('large');
      for (const [key] of keys(90, 0, (n) => `k${n}`)) txn.put(key, '');
      expect((await txn.commit()).succeeded).toBe(true);
    }));

  test('the widest transaction, batch and lease succeed', () =>
    onShards(shards, async (client) => {
      const names = keys(999, 0, (n) => `k${n}`).map(([key]) => key);
      const lease = await client.grantLease({ ttl: '60s' });
      const [write, read] = [client.txn(), client.txn()];
      for (const key of names) write.put(key, 'x'.repeat(2_000), { lease });
      await write.commit();
      for (const key of names) read.get(key);
      expect((await read.commit()).results).toHaveLength(names.length);
      const results = await client.batch(names.map((key) => ({ op: 'get', key })));
      expect(new Set(results.map(({ status }) => status))).toEqual(new Set(['fulfilled']));
      await client.revokeLease(lease);
      expect(await client.count({ prefix: 'k' })).toBe(0);
    }));
});
