/** The HTTP API through leaders and followers of a real cluster: unusual keys, value sizes, errors and TTLs. */
import { randomBytes } from 'node:crypto';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { keysOfShard } from './support/keys.js';
import { LocalCluster, until } from './support/local-cluster.js';
import { codeOf, jsonOf, keyPath, type RawRequest, rawRequest } from './support/raw-http.js';
import { logMeasurement } from './support/report.js';

const MIB = 1_048_576;

let cluster: LocalCluster;
beforeAll(async () => {
  cluster = await LocalCluster.start({ nodes: 3, shards: 2 });
});
afterAll(() => cluster.close());

const endpoint = (i: number): string => cluster.endpoints[i % cluster.endpoints.length]!;

/** Request paths and the keys they denote. */
const ODD_PATHS: readonly (readonly [path: string, key: string | Buffer])[] = [
  ['/v1/kv/users/42', 'users/42'],
  ['/v1/kv/users%2F43', 'users/43'],
  ['/v1/kv/with%20space', 'with space'],
  ['/v1/kv/plus+is+plus', 'plus+is+plus'],
  ['/v1/kv/nul%00inside', 'nul\0inside'],
  ['/v1/kv/%FF%FE', Buffer.of(0xff, 0xfe)],
  ['/v1/kv/gr%C3%BC%C3%9Fe', 'grüße'],
  ['/v1/kv/a//b/', 'a//b/'],
  [`/v1/kv/${Buffer.from('..').toString('base64url')}?enc=b64url`, '..'],
  [`/v1/kv/${Buffer.from('../../etc').toString('base64url')}?enc=b64url`, '../../etc'],
  ['/v1/kv/cGFkZGluZw==?enc=b64url', 'padding'],
  [`/v1/kv/${'k'.repeat(1_024)}`, 'k'.repeat(1_024)],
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
        const key = (await keysOfShard(cluster, shard, `size${size}/${i}/`, 1))[0]!;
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

  it('rejects oversized keys and values before they reach the log', async () => {
    const appliedByLeaders = async (): Promise<unknown> =>
      (await cluster.clusterView()).shards.map(
        ({ members, leader }) => members.find(({ node }) => node === leader)?.applied,
      );
    const before = await appliedByLeaders();
    for (const base of cluster.endpoints) {
      const value = await rawRequest(base, '/v1/kv/large', { method: 'PUT', body: Buffer.alloc(MIB + 1) });
      expect([value.status, codeOf(value)]).toEqual([413, 'value_too_large']);
      const key = await rawRequest(base, `/v1/kv/${'k'.repeat(1_025)}`, { method: 'PUT', body: 'x' });
      expect([key.status, codeOf(key)]).toEqual([414, 'key_too_large']);
    }
    expect(await appliedByLeaders()).toEqual(before);
    expect((await rawRequest(endpoint(0), '/v1/kv/large')).status).toBe(404);
  });

  it('returns 421 with the leader when forwarding is disabled, except for stale reads', async () => {
    const headers = { 'x-quorate-no-forward': '1' };
    for (const shard of ['s1', 's2']) {
      const key = (await keysOfShard(cluster, shard, 'no-forward/', 1))[0]!;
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

  const cursorOf = async (query: string): Promise<string> =>
    encodeURIComponent(jsonOf<{ cursor: string }>(await rawRequest(endpoint(0), `/v1/kv?limit=1&${query}`)).cursor);

  const BAD: readonly (readonly [string, string, RawRequest, number, string])[] = [
    ['a malformed escape', '/v1/kv/%zz', {}, 400, 'invalid_key'],
    ['a truncated escape', '/v1/kv/abc%2', {}, 400, 'invalid_key'],
    ['invalid base64url', '/v1/kv/a*b?enc=b64url', {}, 400, 'invalid_key'],
    ['base64url with wrong padding', '/v1/kv/YQ=?enc=b64url', {}, 400, 'invalid_key'],
    ['an empty key', '/v1/kv/', { method: 'PUT', body: 'x' }, 400, 'invalid_key'],
    ['an unknown encoding', '/v1/kv/abc?enc=hex', {}, 400, 'invalid_argument'],
    [
      'a condition without quotes',
      '/v1/kv/a',
      { method: 'PUT', body: 'x', headers: { 'if-match': '7' } },
      400,
      'invalid_argument',
    ],
    [
      'both conditions',
      '/v1/kv/a',
      { method: 'PUT', body: 'x', headers: { 'if-match': '*', 'if-none-match': '*' } },
      400,
      'invalid_argument',
    ],
    [
      'a condition that does not hold',
      '/v1/kv/none',
      { method: 'DELETE', headers: { 'if-match': '*' } },
      412,
      'precondition_failed',
    ],
    ['a ttl of zero', '/v1/kv/a?ttl=0s', { method: 'PUT', body: 'x' }, 400, 'invalid_argument'],
    ['a ttl without a unit', '/v1/kv/a?ttl=10', { method: 'PUT', body: 'x' }, 400, 'invalid_argument'],
    ['an unknown parameter', '/v1/kv/a?tll=10s', { method: 'PUT', body: 'x' }, 400, 'invalid_argument'],
    ['a timeout beyond a minute', '/v1/kv/a?timeout=61s', {}, 400, 'invalid_argument'],
    [
      'an idempotency key with a space',
      '/v1/kv/a',
      { method: 'PUT', body: 'x', headers: { 'idempotency-key': 'a b' } },
      400,
      'invalid_argument',
    ],
    ['an invalid cursor', '/v1/kv?cursor=nonsense', {}, 400, 'invalid_argument'],
    ['a limit of zero', '/v1/kv?limit=0', {}, 400, 'invalid_argument'],
    ['an unsupported method', '/v1/kv/a', { method: 'PATCH', body: 'x' }, 405, 'method_not_allowed'],
    ['an unknown path', '/v1/nothing', {}, 404, 'not_found'],
    ['a trailing slash', '/v1/cluster/', {}, 404, 'not_found'],
    ['an excessive timeout on a local route', '/v1/cluster/locate?key=a&timeout=61s', {}, 400, 'invalid_argument'],
    [
      'an unknown node as member',
      '/v1/admin/shards/s1/members',
      { method: 'POST', body: '{"add":["n9"]}' },
      404,
      'not_found',
    ],
    [
      'an unknown node as leader',
      '/v1/admin/shards/s1/transfer-leader',
      { method: 'POST', body: '{"to":"n9"}' },
      404,
      'not_found',
    ],
    ['a batch that is not JSON', '/v1/batch', { method: 'POST', body: 'x'.repeat(100_000) }, 400, 'invalid_body'],
  ];
  it.each(BAD)('rejects %s with the documented error', async (_what, path, request, status, code) => {
    for (const base of cluster.endpoints) {
      const response = await rawRequest(base, path, request);
      expect([response.status, codeOf(response)]).toEqual([status, code]);
      const problem = jsonOf<{ detail: string; status: number }>(response);
      expect(problem.status).toBe(status);
      expect(problem.detail).not.toMatch(/\bat .*:\d+:\d+|node_modules/);
    }
  });

  it.each(['/v1/cluster/locate?key=a&timeout=5s', '/v1/kv?prefix=&start=&end=&limit=&cursor=&keys_only='])(
    'accepts GET %s on every node',
    async (path) => {
      for (const base of cluster.endpoints) expect((await rawRequest(base, path)).status).toBe(200);
    },
  );

  it('paginates a list and rejects a cursor made for another range', async () => {
    const keys = Array.from({ length: 25 }, (_, i) => `list/${String(i).padStart(2, '0')}`);
    await Promise.all(keys.map((key, i) => rawRequest(endpoint(i), keyPath(key), { method: 'PUT', body: key })));
    const cursor = await cursorOf('prefix=list/');
    const other = await rawRequest(endpoint(1), `/v1/kv?prefix=lis&limit=1&cursor=${cursor}`);
    expect([other.status, codeOf(other)]).toEqual([400, 'invalid_argument']);
    const listed: string[] = [];
    let next: string | undefined = '';
    for (let page = 0; next !== undefined; page++) {
      const response = await rawRequest(
        endpoint(page),
        `/v1/kv?prefix=list/&limit=7&cursor=${encodeURIComponent(next)}`,
      );
      const { items, cursor: following } = jsonOf<{ items: { key: string; value: string }[]; cursor?: string }>(
        response,
      );
      for (const { key, value } of items) {
        expect(value).toBe(key);
        listed.push(key);
      }
      next = following;
    }
    expect(listed).toEqual(keys);
  });
});

describe('keys with a TTL in an idle cluster', () => {
  it('disappear from reads, lists and counts within a second of expiry', async () => {
    const TTL_MS = 1_500;
    const prefix = 'ttl/';
    const keys = [...(await keysOfShard(cluster, 's1', prefix, 2)), ...(await keysOfShard(cluster, 's2', prefix, 2))];
    const countOf = async (): Promise<number> =>
      (await cluster.clusterView()).shards.reduce((sum, shard) => sum + (shard.keys ?? Number.NaN), 0);
    const before = await countOf();
    const sentMs = performance.now();
    for (const [i, key] of keys.entries()) {
      const put = await rawRequest(endpoint(i), `${keyPath(key)}&ttl=${TTL_MS}ms`, { method: 'PUT', body: 'x' });
      expect(put.status).toBe(201);
    }
    const storedMs = performance.now();
    const gone = keys.map(async (key, i) => {
      await until(
        `${key} to expire`,
        TTL_MS + 5_000,
        async () => (await rawRequest(endpoint(i + 1), keyPath(key))).status === 404,
      );
      return performance.now();
    });
    const listed = until('the list to be empty', TTL_MS + 5_000, async () => {
      const page = await rawRequest(endpoint(0), `/v1/kv?prefix=${prefix}&keys_only=true`);
      return jsonOf<{ items: unknown[] }>(page).items.length === 0;
    }).then(() => performance.now());
    const counted = until('the count to go down', TTL_MS + 5_000, async () => (await countOf()) === before).then(() =>
      performance.now(),
    );
    const endsMs = await Promise.all([...gone, listed, counted]);
    logMeasurement('ttl', { after_ms: endsMs.map((end) => Math.round(end - storedMs - TTL_MS)) });
    for (const endMs of endsMs.slice(0, keys.length)) expect(endMs - sentMs).toBeGreaterThan(TTL_MS - 100);
    for (const endMs of endsMs) expect(endMs - storedMs).toBeLessThan(TTL_MS + 1_000);
  });

  it('report their remaining time, which a write without a TTL clears', async () => {
    const path = keyPath('ttl-cleared');
    await rawRequest(endpoint(0), `${path}&ttl=1h`, { method: 'PUT', body: 'x' });
    const left = Number((await rawRequest(endpoint(1), path)).headers['x-quorate-expires-in']);
    expect(left).toBeGreaterThan(3_590_000);
    expect(left).toBeLessThanOrEqual(3_600_000);
    await rawRequest(endpoint(2), path, { method: 'PUT', body: 'y' });
    expect((await rawRequest(endpoint(1), path)).headers['x-quorate-expires-in']).toBeUndefined();
  });
});
