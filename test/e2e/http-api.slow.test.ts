/** The HTTP API through leaders and followers of a real cluster: unusual keys, value sizes, lists and TTLs. */
import { randomBytes } from 'node:crypto';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { jsonOf, keyPath, rawRequest } from '../../src/kv/chaos/support/raw-http.ts';
import { keyOfShard, keysNamed } from './support/keys.ts';
import { LocalCluster, until } from './support/local-cluster.ts';
import { keyCount } from './support/resharding.ts';

const MIB = 1_048_576;

let cluster: LocalCluster;
beforeAll(async () => {
  cluster = await LocalCluster.start({ nodes: 3, shards: 2 });
});
afterAll(() => cluster.close());

const endpoint = (i: number): string => cluster.endpoints[i % cluster.endpoints.length]!;

/** Request paths and the keys they denote. */
const ODD_PATHS: readonly (readonly [path: string, key: string | Buffer])[] = [
  ['/v1/kv/nul%00inside', 'nul\0inside'],
  ['/v1/kv/%FF%FE', Buffer.of(0xff, 0xfe)],
  ['/v1/kv/gr%C3%BC%C3%9Fe', 'grüße'],
  [`/v1/kv/${'%FF'.repeat(1_024)}`, Buffer.alloc(1_024, 0xff)],
];

describe('keys and values over HTTP', () => {
  it.each(ODD_PATHS.map(([path, key], i) => ({ path, key, i })))(
    'stores and returns $path through every node',
    async ({ path, key, i }) => {
      const value = randomBytes(50 + i);
      const stored = await rawRequest(endpoint(i), path, { method: 'PUT', body: value });
      expect(stored.status).toBe(201);
      const bytes = Buffer.from(key);
      const { key: shown, key_encoding } = jsonOf<{ key: string; key_encoding: 'utf8' | 'base64' }>(stored);
      expect(Buffer.from(shown, key_encoding)).toEqual(bytes);
      for (const base of cluster.endpoints) {
        for (const way of [path, keyPath(bytes)]) {
          const found = await rawRequest(base, way);
          expect({ status: found.status, body: found.body }).toEqual({ status: 200, body: value });
          expect(found.headers.etag).toBe(stored.headers.etag);
        }
      }
    },
  );

  it.each([0, 1, 65_537, MIB])('round-trips a value of %i bytes through every node', async (size) => {
    for (const [i, base] of cluster.endpoints.entries()) {
      const value = randomBytes(size);
      // Use both shards, so that every node forwards some requests.
      for (const shard of ['s1', 's2']) {
        const key = await keyOfShard(cluster, shard, `size${size}/${i}/`);
        const type = 'application/x-test; a="b"';
        const stored = await rawRequest(base, keyPath(key), {
          method: 'PUT',
          body: value,
          headers: { 'content-type': type },
        });
        expect(stored.status).toBe(201);
        for (const reader of cluster.endpoints) {
          const found = await rawRequest(reader, keyPath(key));
          expect(found.status).toBe(200);
          expect(found.headers['content-type']).toBe(type);
          expect(found.headers['x-content-type-options']).toBe('nosniff');
          expect(found.headers['x-quorate-shard']).toBe(shard);
          expect(found.body.equals(value)).toBe(true);
        }
      }
    }
  });

  it('returns 421 with the leader when forwarding is disabled, except for stale reads', async () => {
    const headers = { 'x-quorate-no-forward': '1' };
    for (const shard of ['s1', 's2']) {
      const key = await keyOfShard(cluster, shard, 'no-forward/');
      expect((await rawRequest(endpoint(0), keyPath(key), { method: 'PUT', body: 'v' })).status).toBe(201);
      const leader = (await cluster.clusterView()).shards.find(({ id }) => id === shard)!.leader!;
      for (const [i, base] of cluster.endpoints.entries()) {
        const leads = leader === `n${i + 1}`;
        const requests = { GET: {}, HEAD: {}, PUT: { body: 'v' } };
        for (const [method, request] of Object.entries(requests)) {
          const response = await rawRequest(base, keyPath(key), { method, headers, ...request });
          expect([method, response.status]).toEqual([method, leads ? 200 : 421]);
          if (leads || method === 'HEAD') continue;
          expect(jsonOf(response)).toMatchObject({ code: 'wrong_shard', retryable: true, shard, leader });
          expect(String(jsonOf(response)['epoch'])).toBe(response.headers['x-quorate-epoch']);
        }
        const stale = await rawRequest(base, `${keyPath(key)}&consistency=stale`, { headers });
        expect([stale.status, String(stale.body)]).toEqual([200, 'v']);
      }
    }
  });

  it('pages through a list with a different node for each page', async () => {
    const keys = keysNamed('list/', 25).sort();
    await Promise.all(keys.map((key, i) => rawRequest(endpoint(i), keyPath(key), { method: 'PUT', body: key })));
    const listed: object[] = [];
    let cursor: string | undefined = '';
    for (let i = 0; cursor !== undefined; i++) {
      const path = `/v1/kv?prefix=list/&limit=7&cursor=${encodeURIComponent(cursor)}`;
      const page: { items: object[]; cursor?: string } = jsonOf(await rawRequest(endpoint(i), path));
      listed.push(...page.items);
      cursor = page.cursor;
    }
    expect(listed).toMatchObject(keys.map((key) => ({ key, value: key })));
  });

  it('removes expired keys from the counts, reads and lists of an idle cluster', async () => {
    const TTL_MS = 1_500;
    const keys = [await keyOfShard(cluster, 's1', 'ttl/'), await keyOfShard(cluster, 's2', 'ttl/')];
    const before = await keyCount(cluster);
    const sentMs = performance.now();
    for (const [i, key] of keys.entries()) {
      const put = await rawRequest(endpoint(i), `${keyPath(key)}&ttl=${TTL_MS}ms`, { method: 'PUT', body: 'x' });
      expect(put.status).toBe(201);
    }
    await until('the count to go down', 30_000, async () => (await keyCount(cluster)) === before);
    expect(performance.now() - sentMs).toBeGreaterThan(TTL_MS - 100);
    for (const key of keys) expect((await rawRequest(endpoint(2), keyPath(key))).status).toBe(404);
    expect(jsonOf(await rawRequest(endpoint(0), '/v1/kv?prefix=ttl/'))).toMatchObject({ items: [] });
  });
});
