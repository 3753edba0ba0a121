/** Wrong arguments are rejected before anything is sent, and signals cancel calls. */
import { getEventListeners } from 'node:events';
import { runInNewContext } from 'node:vm';
import { expect, test } from 'vitest';
import { type HttpRequest, QuorateClient } from '../../../src/kv/client/index.ts';
import { fixture, problem, stored } from './fake-cluster.ts';

test.each<[keyof QuorateClient | keyof QuorateClient['admin'], unknown[], string]>([
  ['put', ['k', undefined], 'TypeError: value: expected string or Uint8Array, got undefined'],
  ['put', ['k', { a: 1 }], 'got Object; use putJson()'],
  ['put', [42, 'v'], 'TypeError: key: expected string or Uint8Array, got number'],
  ['put', ['k', 'v', 60], 'TypeError: options: expected { ttl,'],
  ['put', ['k', 'v', { ttlSeconds: 5 }], 'TypeError: unknown option ttlSeconds'],
  ['put', ['k', 'v', { ttlMs: '5s' }], 'TypeError: ttlMs: expected number, got string; write { ttl: '],
  ['put', ['k', 'v', { ttlMs: 0 }], 'ttlMs must be from 1 to'],
  ['put', ['k', 'v', { ttl: 'keep', ttlMs: 5 }], 'ttl and ttlMs are mutually exclusive'],
  ['put', ['k', 'v', { ttlMs: 5, expiresAt: 2e12 }], 'ttlMs and expiresAt are mutually exclusive'],
  ['put', ['k', 'v', { expiresAt: 3_600 }], '3600 looks like a duration'],
  ['put', ['k', 'v', { ttl: '5 minutes' }], 'the ttl must be a duration'],
  ['put', ['k', 'v', { ttl: '1h30m' }], `not "1h30m"; write an integer with one of the units ms, s, m, h and d`],
  ['put', ['k', 'v', { ttl: '1.5h' }], `not "1.5h"; write an integer with one of the units ms, s, m, h and d`],
  ['put', ['k', 'v', { ttl: '30' }], `not "30"; write { ttl: '30s' } for seconds, or { ttlMs: 30 }`],
  ['put', ['k', 'v', { ttlMs: Number.NaN }], 'ttlMs must be from 1 to'],
  ['put', ['k', 'v', { ifMatch: null }], 'ifMatch: expected string, got null'],
  ['put', ['k', 'v', { ifMatch: '1', ifNoneMatch: '*' }], 'mutually exclusive'],
  ['putJson', ['k', undefined], 'undefined cannot be stored as JSON'],
  ['putJson', ['k', Promise.resolve(1)], 'a promise cannot be stored as JSON'],
  ['get', [''], 'the key must be 1 to 1024 bytes, not 0'],
  ['get', ['é'.repeat(513)], 'not 1026'],
  ['get', ['k', { consistency: 'lease' }], 'must be linearizable, session or stale'],
  ['get', ['k', { signal: new AbortController() }], 'expected AbortSignal, got AbortController'],
  ['incr', ['k', 0.5], 'by must be a safe integer'],
  ['incr', ['k', 2n ** 63n], 'by must be a safe integer'],
  ['put', ['k', 'v', { ttl: '1s', expiresAt: 2e12 }], 'mutually exclusive'],
  ['put', ['k', 'v', { expiresAt: 2e9 }], 'looks like seconds'],
  ['put', ['k', 'v', { expiresAt: new Date('never') }], 'expiresAt must be a Unix time'],
  ['touch', ['k', 'keep'], 'the ttl must be a duration'],
  ['transact', [{}], 'work: expected function'],
  ['touch', ['k'], 'ttl: expected string or Date or Object'],
  ['touch', ['k', {}], 'expected ttl, ttlMs or expiresAt'],
  ['touch', ['k', { ttlms: 5 }], 'unknown option ttlms'],
  ['tryLock', ['k', { waitMs: 5 }], 'unknown option waitMs'],
  ['election', ['k', { ttl: '5s' }], 'pass them to campaign()'],
  ['changeSettings', [{ rebuildAfter: 600 }], 'rebuildAfter: expected string or null, got number'],
  ['list', [{ limit: 0 }], 'limit must be a positive integer, not 0'],
  ['listPages', [{ limit: 1.5 }], 'limit must be a positive integer'],
  ['listPage', [{ limit: Number.NaN }], 'limit must be a positive integer'],
  ['list', [{ pageSize: 1_001 }], 'pageSize must be an integer from 1 to 1000'],
  ['listPage', [{ pageSize: 0 }], 'pageSize must be an integer from 1 to 1000'],
  ['count', [{ limit: 5 }], 'unknown option limit'],
  ['list', ['items/'], 'TypeError: options: expected { prefix,'],
  ['listPage', [Buffer.from('items/')], 'got Uint8Array'],
  ['incr', ['k', 1, { max: '5' }], 'max: expected number or bigint'],
  ['incr', ['k', 1, { min: 0.5 }], 'min must be a safe integer'],
  ['incr', ['k', 1, { min: 1, max: 0n }], 'min must not be greater than max'],
  ['deletePrefix', [''], 'the prefix must be 1 to'],
  ['deleteRange', ['a/'], 'write { prefix } or { start, end }'],
  ['deleteRange', [{}], 'needs a prefix, or both start and end'],
  ['deleteRange', [{ start: 'a' }], 'needs a prefix, or both start and end'],
  ['deleteRange', [{ prefix: 'a', end: '' }], 'end must not be empty'],
  ['deleteRange', [{ prefix: 'a', end: undefined }], 'end: must not be undefined'],
  ['deleteRange', [{ prefix: 'a', limit: 1 }], 'unknown option limit'],
  [
    'batch',
    [
      [
        { op: 'delete', key: 'a' },
        { op: 'put', key: 'b' },
      ],
    ],
    'value: expected',
  ],
  ['batch', [[{ op: 'set', key: 'a' }]], 'op: expected get'],
  ['update', ['k', 'v'], 'updater: expected function'],
  ['txn', [{ success: [] }], 'use rawTxn()'],
  ['snapshot', ['ab'], 'keys: expected Array'],
  ['watch', ['config/'], 'options: expected { key, prefix'],
  ['watch', [{}], 'either key or prefix'],
  ['lock', ['k', { ttlMs: 30 }], 'from 1s to 24d, not 30ms'],
  ['lease', [{ ttlMs: 30 }], 'from 1s to 24d, not 30ms'],
  ['revokeLease', ['../kv/k'], 'there is no lease "../kv/k"'],
  ['put', ['k', 'v', { lease: '' }], 'there is no lease ""'],
  ['joinSession', ['not a token'], 'session token'],
  ['reshard', [{ shards: 3, dry_run: true }], 'unknown option dry_run'],
  ['removeNode', [], 'id: expected string'],
])('rejects %s, case %#', async (method, args, message) => {
  const { client, sent } = fixture(() => stored());
  const owner = method in client.admin ? client.admin : client;
  const call = async () => Reflect.apply(Reflect.get(owner, method), owner, args);
  expect(await call().catch(String)).toContain(message);
  expect(sent).toEqual([]);
});

test.each<[string, (client: QuorateClient, options: object) => unknown]>([
  ['put', (client, options) => client.put('k', 'v', options)],
  ['putJson', (client, options) => client.putJson('k', 1, options)],
  ['incr', (client, options) => client.incr('k', 1, options)],
  ['touch', (client, options) => client.touch('k', options)],
  ['update', (client, options) => client.update('k', () => 'v', options)],
  ['updateJson', (client, options) => client.updateJson('k', () => 1, options)],
  ['a put in a batch', (client, options) => client.batch([{ op: 'put', key: 'k', value: 'v', ...options }])],
  ['a touch in a batch', (client, options) => client.batch([{ op: 'touch', key: 'k', ...options }])],
  ['txn.put', (client, options) => client.txn().put('k', 'v', options)],
  ['txn.incr', (client, options) => client.txn().incr('k', 1, options)],
  ['txn.touch', (client, options) => client.txn().touch('k', options)],
  ['tx.put', (client, options) => client.transact((tx) => tx.put('k', 'v', options))],
  ['tx.touch', (client, options) => client.transact((tx) => tx.touch('k', options))],
  ['lease', (client, options) => client.lease(options)],
  ['grantLease', (client, options) => client.grantLease(options)],
  ['lock', (client, options) => client.lock('k', options)],
  ['tryLock', (client, options) => client.tryLock('k', options)],
  ['withLock', (client, options) => client.withLock('k', () => 1, options)],
  ['campaign', (client, options) => client.election('k').campaign('me', options)],
  ['createToken', (client, options) => client.admin.createToken({ name: 'n', roles: [], ...options })],
])('%s takes a TTL only with a unit, and only in one form', async (_, call) => {
  const { client, sent } = fixture(() => stored());
  const errorOf = (options: object) => (async () => call(client, options))().catch(String);
  for (const ttl of [90, '90']) {
    expect(await errorOf({ ttl })).toContain("write { ttl: '90s' } for seconds, or { ttlMs: 90 } for milliseconds");
  }
  expect(await errorOf({ ttl: '5s', ttlMs: 5_000 })).toContain('mutually exclusive');
  expect(sent).toEqual([]);
});

test('rejects a number as the TTL in the types as well', async () => {
  const { client } = fixture(() => stored());
  // @ts-expect-error The number has no unit.
  await expect(client.put('k', 'v', { ttl: 60 })).rejects.toThrow(TypeError);
  // @ts-expect-error The number has no unit.
  await expect(client.touch('k', 60)).rejects.toThrow("{ ttl: '60s' } for seconds, or { ttlMs: 60 }");
});

test('touches with milliseconds', async () => {
  const { client, sent } = fixture(() => stored());
  await client.touch('k', { ttlMs: 1_500 });
  await client.batch([{ op: 'touch', key: 'k', ttlMs: 1_499.5 }]);
  expect(sent.map(({ url }) => new URL(url).searchParams.get('ttl'))).toEqual(['1500ms', '1500ms']);
});

test('rejects a condition on an operation of a transaction, which would be ignored', async () => {
  const { client } = fixture(() => stored());
  const args = ['k', { ifMatch: '7' }] as unknown as [string];
  expect(() => client.txn().delete(...args)).toThrow('use ifRevision()');
  await expect(client.transact((tx) => tx.delete(...args))).rejects.toThrow('tx.delete() takes no options');
});

test('rejects endpoints that are not an array', () => {
  expect(() => new QuorateClient({ endpoints: 'http://a:1' as never })).toThrow('endpoints: expected Array');
});

test('rejects an async else branch, whose later operations would be dropped', () => {
  const txn = fixture(() => stored()).client.txn();
  expect(() => txn.else((async () => {}) as never)).toThrow('else: expected a synchronous function');
});

test('accepts bytes from another realm', async () => {
  const { client, sent } = fixture(() => stored());
  await client.put('k', runInNewContext('new Uint8Array([0, 1, 2]).subarray(1)'));
  expect(sent[0]?.body).toEqual(Buffer.from([1, 2]));
});

test('sends nothing with an aborted signal', async () => {
  const { client, sent } = fixture(() => stored());
  await expect(client.put('k', 'v', { signal: AbortSignal.abort('why') })).rejects.toBe('why');
  expect(sent).toEqual([]);
});

test('does not retry after an abort during the backoff', async () => {
  const controller = new AbortController();
  const { client, sent } = fixture(() => {
    setImmediate(() => controller.abort('why'));
    return problem(503, 'no_leader');
  });
  await expect(client.put('k', 'v', { signal: controller.signal })).rejects.toBe('why');
  expect(sent).toHaveLength(1);
});

test('cancels many requests in flight through one listener', async () => {
  const controller = new AbortController();
  const sent: HttpRequest[] = [];
  const { client } = fixture(() => stored(), {
    clusterId: 'c',
    send: (request) => new Promise(() => sent.push(request)),
  });
  const calls = Array.from({ length: 20 }, () => client.admin.cluster({ signal: controller.signal }).catch(String));
  expect(getEventListeners(controller.signal, 'abort')).toHaveLength(1);
  controller.abort('why');
  expect(await Promise.all(calls)).toEqual(Array(20).fill('why'));
  expect(sent.map(({ signal }) => signal?.aborted)).toEqual(Array(20).fill(true));
});
