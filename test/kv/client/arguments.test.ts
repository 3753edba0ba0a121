/** Wrong arguments are rejected before anything is sent, and signals cancel calls. */
import { getEventListeners } from 'node:events';
import { runInNewContext } from 'node:vm';
import { expect, test } from 'vitest';
import { type HttpRequest, QuorateClient } from '../../../src/kv/client/index.js';
import { fixture, problem, stored } from './fake-cluster.js';

test.each<[keyof QuorateClient, unknown[], string]>([
  ['put', ['k', undefined], 'TypeError: value: expected string or Uint8Array, got undefined'],
  ['put', ['k', { a: 1 }], 'got Object; use putJson()'],
  ['put', [42, 'v'], 'TypeError: key: expected string or Uint8Array, got number'],
  ['put', ['k', 'v', 60], 'TypeError: options: expected { ttl,'],
  ['put', ['k', 'v', { ttlMs: 5 }], 'TypeError: unknown option ttlMs'],
  ['put', ['k', 'v', { ttl: '5 minutes' }], 'the ttl must be a duration'],
  ['put', ['k', 'v', { ttl: '30' }], 'not "30"; give a number of milliseconds or a string with a unit'],
  ['put', ['k', 'v', { ttl: Number.NaN }], 'the ttl must be a duration'],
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
  ['touch', ['k'], 'ttl: expected number or string'],
  ['list', ['items/'], 'TypeError: options: expected { prefix,'],
  ['listPage', [Buffer.from('items/')], 'got Uint8Array'],
  ['deletePrefix', [''], 'the prefix must be 1 to'],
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
  ['lock', ['k', { ttl: 30 }], 'from 1s to 24d, not 30ms'],
  ['lease', [{ ttl: 30 }], 'from 1s to 24d, not 30ms'],
  ['revokeLease', ['../kv/k'], 'there is no lease "../kv/k"'],
  ['put', ['k', 'v', { lease: '' }], 'there is no lease ""'],
  ['joinSession', ['not a token'], 'session token'],
  ['reshard', [{ shards: 3, dry_run: true }], 'unknown option dry_run'],
  ['removeNode', [], 'id: expected string'],
])('rejects %s, case %#', async (method, args, message) => {
  const { client, sent } = fixture(() => stored());
  const call = async () => Reflect.apply(client[method] as () => unknown, client, args);
  expect(await call().catch(String)).toContain(message);
  expect(sent).toEqual([]);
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
  const calls = Array.from({ length: 20 }, () => client.cluster({ signal: controller.signal }).catch(String));
  expect(getEventListeners(controller.signal, 'abort')).toHaveLength(1);
  controller.abort('why');
  expect(await Promise.all(calls)).toEqual(Array(20).fill('why'));
  expect(sent.map(({ signal }) => signal?.aborted)).toEqual(Array(20).fill(true));
});
