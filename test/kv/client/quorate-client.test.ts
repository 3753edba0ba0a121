/** The requests that client methods send, and how they decode responses. */
import { expect, test } from 'vitest';
import type { PutOptions } from '../../../src/kv/client/index.ts';
import { fixture, json, problem, raw, stored } from './fake-cluster.ts';

test('get returns value and metadata, or null', async () => {
  const { client } = fixture(() => ({
    ...raw('v'),
    headers: { ...raw('v').headers, 'x-quorate-expires-in': '1500' },
  }));
  expect(await client.get('k')).toEqual({
    value: Buffer.from('v'),
    contentType: 'text/plain',
    revision: '7',
    version: 1,
    shard: 's1',
    expiresInMs: 1500,
  });
  expect(await fixture(() => problem(404, 'key_not_found')).client.get('k')).toBeNull();
});

test('get throws on a 404 other than key_not_found', async () => {
  await expect(fixture(() => problem(404, 'not_found')).client.get('k')).rejects.toMatchObject({ code: 'not_found' });
});

test('encodes conditions, TTL, content type and consistency', async () => {
  const { client, sent } = fixture((request) => (request.method === 'GET' ? raw('v') : stored()));
  await client.put('k', 'v', { ttlMs: 1500, contentType: 'text/plain', ifMatch: '12' });
  await client.put('k', 'v', { ttl: '5m', ifNoneMatch: '*' });
  await client.put('k', 'v', { ifMatch: '*' });
  await client.get('k', { consistency: 'stale', maxStalenessMs: 500 });
  expect(sent.map(({ url, headers }) => ({ query: new URL(url).search, headers }))).toMatchObject([
    { query: expect.stringContaining('ttl=1500ms'), headers: { 'Content-Type': 'text/plain', 'If-Match': '"12"' } },
    { query: expect.stringContaining('ttl=5m'), headers: { 'If-None-Match': '*' } },
    { headers: { 'If-Match': '*' } },
    { query: expect.stringMatching(/consistency=stale&max_staleness=500ms/) },
  ]);
});

test.each<[PutOptions, string]>([
  [{ idempotencyKey: 'заказ-17' }, 'the idempotency key must be 1 to 128 visible ASCII characters, not "заказ-17"'],
  [{ idempotencyKey: '' }, 'the idempotency key must be 1 to 128 visible ASCII characters, not ""'],
  [{ idempotencyKey: 'a b' }, 'the idempotency key must be 1 to 128 visible ASCII characters, not "a b"'],
  [{ idempotencyKey: 'a\n' }, 'the idempotency key must be 1 to 128 visible ASCII characters, not "a\\n"'],
  [{ ifMatch: '7ж' }, 'the revision in ifMatch must be digits or *, not "7ж"'],
  [{ ifMatch: '' }, 'the revision in ifMatch must be digits or *, not ""'],
  [{ ifNoneMatch: '*ж' as '*' }, 'the value of ifNoneMatch must be *, not "*ж"'],
  [{ contentType: 'text/плain' }, 'the content type must be visible ASCII characters, not "text/плain"'],
  [{ contentType: 'a\r\nX: y' }, 'the content type must be visible ASCII characters, not "a\\r\\nX: y"'],
  [{ contentType: 'text/plain ' }, 'the content type must be visible ASCII characters, not "text/plain "'],
])('rejects an invalid header value before sending: %j', async (options, detail) => {
  const { client, sent } = fixture(() => stored());
  await expect(client.put('k', 'v', options)).rejects.toMatchObject({ code: 'invalid_argument', detail });
  const { contentType, ...rest } = options;
  if (contentType === undefined) {
    await expect(client.delete('k', rest)).rejects.toMatchObject({ code: 'invalid_argument', detail });
  }
  expect(sent).toEqual([]);
});

test('sends valid header values unchanged', async () => {
  const { client, sent } = fixture(() => stored());
  const contentType = 'text/plain; charset="utf-8"';
  const idempotencyKey = `${'!~'.repeat(63)}-7`;
  await client.put('k', 'v', { contentType, idempotencyKey, ifMatch: '9007199254740993' });
  expect(sent.map(({ headers }) => headers)).toEqual([
    {
      'Content-Type': contentType,
      'Idempotency-Key': idempotencyKey,
      'If-Match': '"9007199254740993"',
      'X-Quorate-Cluster': 'c',
    },
  ]);
});

test.each([
  [{ limit: 20 }, 20, [20]],
  [{ limit: 20, pageSize: 8 }, 20, [8, 8, 4]],
  [{ limit: 16, pageSize: 8 }, 16, [8, 8]],
  [{ limit: 1_200 }, 1_200, [1_000, 200]],
  [{ limit: 5_000 }, 1_500, [1_000, 1_000]],
  [{ pageSize: 600 }, 1_500, [600, 600, 600]],
])('list with %j yields %i of 1,500 keys, and requests no more', async (options, total, pageSizes) => {
  const parameter = (url: string, name: string) => Number(new URL(url).searchParams.get(name));
  const { client, sent } = fixture(({ url }) => {
    const start = parameter(url, 'cursor');
    const end = Math.min(1_500, start + parameter(url, 'limit'));
    const items = Array(end - start).fill({ key: 'k', key_encoding: 'utf8', revision: '1', version: 1 });
    return json(200, { items, cursor: end < 1_500 ? String(end) : undefined });
  });
  let listed = 0;
  for await (const _ of client.list(options)) listed++;
  expect([listed, sent.map(({ url }) => parameter(url, 'limit'))]).toEqual([total, pageSizes]);
  expect((await client.listPage(options)).items).toHaveLength(pageSizes[0]!);
});

test('list follows cursors through empty pages and decodes both encodings', async () => {
  const item = (key: string, encoding: string, value: string) => ({
    key,
    key_encoding: encoding,
    value,
    encoding: 'base64',
    revision: '9007199254740993',
    version: 2,
    content_type: 'text/plain',
  });
  const pages = [
    { items: [item('a', 'utf8', 'AQI=')], cursor: 'c1' },
    { items: [], cursor: 'c/2' },
    { items: [{ ...item('/w==', 'base64', ''), expires_in: 5 }] },
  ];
  const { client, sent } = fixture((_, index) => json(200, pages[index]));
  const keys = await Array.fromAsync(client.list({ prefix: Buffer.from([0xff, 0x20]), pageSize: 1 }));
  expect(keys).toEqual([
    {
      key: Buffer.from('a'),
      value: Buffer.from([1, 2]),
      revision: '9007199254740993',
      version: 2,
      contentType: 'text/plain',
      expiresInMs: null,
    },
    expect.objectContaining({ key: Buffer.from([0xff]), value: Buffer.alloc(0), expiresInMs: 5 }),
  ]);
  expect(sent.map(({ url }) => new URL(url).search.replace(/&?timeout=\d+ms/, ''))).toEqual([
    '?prefix=%FF%20&limit=1',
    '?prefix=%FF%20&limit=1&cursor=c1',
    '?prefix=%FF%20&limit=1&cursor=c%2F2',
  ]);
});

test('encodes plan requests', async () => {
  const plan = { id: '5', state: 'running', created: 'now', moves: [] };
  const { client, sent } = fixture(() => json(202, plan));
  expect(await client.admin.reshard({ shards: 3, replicas: 2, dryRun: true, maxPauseMs: 50 })).toEqual(plan);
  await client.admin.reshard({
    shards: 3,
    by: 'keys',
    weights: { s1: 2 },
    excludeShards: ['s3'],
    excludeNodes: ['n2'],
  });
  await client.admin.move({ slots: '0-99', to: 's2', maxRateBytes: 2_048 });
  await client.admin.planAction('5', 'pause');
  await client.admin.planStatus('5');
  await client.admin.planStatus();
  expect(
    sent.map(({ method, url, body }) => [method, new URL(url).pathname, body && JSON.parse(String(body))]),
  ).toEqual([
    ['POST', '/v1/admin/reshard', { shards: 3, replicas: 2, dry_run: true, max_pause_ms: 50 }],
    [
      'POST',
      '/v1/admin/reshard',
      { shards: 3, dry_run: false, by: 'keys', weights: { s1: 2 }, exclude_shards: ['s3'], exclude_nodes: ['n2'] },
    ],
    ['POST', '/v1/admin/move', { slots: '0-99', to: 's2', max_rate_bytes: 2_048 }],
    ['POST', '/v1/admin/reshard/5/pause', {}],
    ['GET', '/v1/admin/reshard/5', undefined],
    ['GET', '/v1/admin/reshard', undefined],
  ]);
  expect(await fixture(() => problem(404, 'not_found')).client.admin.planStatus()).toBeNull();
});

test('fetches all pages of receipts', async () => {
  const { client, sent } = fixture(({ url }) =>
    url.includes('after=0')
      ? json(200, { id: '5', receipts: [{ number: 1 }, { number: 2 }], next: 2 })
      : json(200, { id: '5', receipts: [{ number: 3 }] }),
  );
  expect(await client.admin.planReceipts('5')).toEqual([{ number: 1 }, { number: 2 }, { number: 3 }]);
  expect(sent.map(({ url }) => new URL(url).pathname)).toEqual(Array(2).fill('/v1/admin/reshard/5/receipts'));
  expect(sent.map(({ url }) => new URL(url).searchParams.get('after'))).toEqual(['0', '2']);
});

test('encodes load and balance requests', async () => {
  const plan = { id: '5', state: 'running', created: 'now', moves: [] };
  const hot = { slots: [], keys: [], contended_keys: [] };
  const settings = { auto: true, limit_percent: 30, hold_s: 60 };
  const { client, sent } = fixture(({ method, url }) => {
    if (url.includes('/hot')) return json(200, hot);
    if (method === 'PUT') return json(200, settings);
    return method === 'GET' ? json(200, { ...settings, plan }) : json(202, plan);
  });
  expect(await client.admin.hot()).toEqual(hot);
  await client.admin.hot({ limit: 20, timeoutMs: 1_000 });
  expect(await client.admin.balanceStatus()).toEqual({ ...settings, plan });
  expect(await client.admin.balance({ dryRun: true, maxPauseMs: 50, maxRateBytes: 4_096 })).toEqual(plan);
  await client.admin.balance();
  expect(await client.admin.setBalance({ auto: true, limitPercent: 30, holdSeconds: 60 })).toEqual(settings);
  await client.admin.setBalance({ auto: false });
  expect(
    sent.map(({ method, url, body }) => [
      method,
      new URL(url).pathname,
      new URL(url).searchParams.get('limit'),
      body && JSON.parse(String(body)),
    ]),
  ).toEqual([
    ['GET', '/v1/cluster/hot', null, undefined],
    ['GET', '/v1/cluster/hot', '20', undefined],
    ['GET', '/v1/admin/balance', null, undefined],
    ['POST', '/v1/admin/balance', null, { dry_run: true, max_pause_ms: 50, max_rate_bytes: 4_096 }],
    ['POST', '/v1/admin/balance', null, { dry_run: false }],
    ['PUT', '/v1/admin/balance', null, { auto: true, limit_percent: 30, hold_s: 60 }],
    ['PUT', '/v1/admin/balance', null, { auto: false }],
  ]);
});

test('encodes node, membership and leadership requests', async () => {
  const node = { id: 'n4', http: 'h:1', peer: 'h:2', labels: {}, state: 'healthy', since: 'now' };
  const members = { id: 's1', members: ['n1'], joining: ['n4'], leaving: [], waits_for: 'n4 is being filled' };
  const leader = { id: 's1', leader: 'n2', term: 3 };
  const { client, sent } = fixture(({ url }) =>
    json(200, url.includes('/nodes') ? node : url.includes('/members') ? members : leader),
  );
  expect(await client.admin.addNode('10.0.0.4:7101')).toEqual(node);
  expect(await client.admin.removeNode('n4')).toEqual(node);
  expect(await client.admin.members('s1')).toEqual(members);
  expect(await client.admin.changeMembers('s1', { add: ['n4'], timeoutMs: 1_000 })).toEqual(members);
  expect(await client.admin.changeMembers('s1', { add: ['n4', 'n5'], remove: ['n1'] })).toEqual(members);
  expect(await client.admin.transferLeader('s1', 'n2')).toEqual(leader);
  expect(
    sent.map(({ method, url, body }) => [method, new URL(url).pathname, body && JSON.parse(String(body))]),
  ).toEqual([
    ['POST', '/v1/admin/nodes', { peer: '10.0.0.4:7101' }],
    ['DELETE', '/v1/admin/nodes/n4', undefined],
    ['GET', '/v1/admin/shards/s1/members', undefined],
    ['POST', '/v1/admin/shards/s1/members', { add: ['n4'] }],
    ['POST', '/v1/admin/shards/s1/members', { add: ['n4', 'n5'], remove: ['n1'] }],
    ['POST', '/v1/admin/shards/s1/transfer-leader', { to: 'n2' }],
  ]);
  for (const { url } of sent) expect(new URL(url).searchParams.get('timeout')).toMatch(/^\d+ms$/);
});

test('reads and changes settings', async () => {
  const { client, sent } = fixture(({ method }) => json(200, { rebuild_after: method === 'PUT' ? null : '10m' }));
  expect(await client.admin.settings()).toEqual({ rebuild_after: '10m' });
  expect(await client.admin.changeSettings({ rebuildAfter: null })).toEqual({ rebuild_after: null });
  await client.admin.changeSettings({ rebuildAfter: '1h', timeoutMs: 1_000 });
  expect(
    sent.map(({ method, url, body }) => [method, new URL(url).pathname, body && JSON.parse(String(body))]),
  ).toEqual([
    ['GET', '/v1/admin/settings', undefined],
    ['PUT', '/v1/admin/settings', { rebuild_after: null }],
    ['PUT', '/v1/admin/settings', { rebuild_after: '1h' }],
  ]);
});

test.each([
  ['not JSON', Buffer.from('x')],
  ['a field missing', Buffer.from('{"revision":"1"}')],
])('throws on a malformed response: %s', async (_, body) => {
  const { client } = fixture(() => ({ ...stored(), body }));
  await expect(client.put('k', 'v')).rejects.toThrow(/outcome unknown: malformed response/);
});

test('rejects a timeout that could outlast idempotency records', async () => {
  await expect(fixture(() => stored()).client.put('k', 'v', { timeoutMs: 400_000 })).rejects.toThrow(RangeError);
});

test('locate sends only the encoded key', async () => {
  const { client, sent } = fixture(() => json(200, { slot: 5, shard: 's1', leader: 'n1', members: ['n1'], epoch: 1 }));
  expect(await client.admin.locate(Buffer.from([0xff, 0x2b]))).toMatchObject({ slot: 5, shard: 's1' });
  expect(sent.map(({ url }) => new URL(url).pathname + new URL(url).search)).toEqual(['/v1/cluster/locate?key=%FF%2B']);
});

const VERIFICATION = { id: 'n1-0a1b2c3d', state: 'running', result: null, shards: [], plan: null };

test('encodes verification requests', async () => {
  const runs = { runs: [{ id: VERIFICATION.id, state: 'running', result: null, started: 'now' }], silent: [] };
  const { client, sent } = fixture(({ method, url }) =>
    json(200, method === 'GET' && new URL(url).pathname.endsWith('verify') ? runs : VERIFICATION),
  );
  expect(await client.admin.verify()).toEqual(VERIFICATION);
  await client.admin.verify({ shards: ['s1'], plan: 'p5', mibPerS: 64, giveUpMs: 60_000, timeoutMs: 1_000 });
  expect(await client.admin.verification(VERIFICATION.id)).toEqual(VERIFICATION);
  expect(await client.admin.verifications()).toEqual(runs);
  expect(await client.admin.cancelVerification(VERIFICATION.id)).toEqual(VERIFICATION);
  expect(
    sent.map(({ method, url, body }) => [method, new URL(url).pathname, body && JSON.parse(String(body))]),
  ).toEqual([
    ['POST', '/v1/admin/verify', {}],
    ['POST', '/v1/admin/verify', { shards: ['s1'], plan: 'p5', mib_per_s: 64, give_up_ms: 60_000 }],
    ['GET', `/v1/admin/verify/${VERIFICATION.id}`, undefined],
    ['GET', '/v1/admin/verify', undefined],
    ['POST', `/v1/admin/verify/${VERIFICATION.id}/cancel`, {}],
  ]);
});

test('verification returns null only for not_found', async () => {
  expect(await fixture(() => problem(404, 'not_found')).client.admin.verification('n1-x')).toBeNull();
  await expect(fixture(() => problem(409, 'conflict')).client.admin.verify()).rejects.toMatchObject({
    code: 'conflict',
  });
});

test('retries cancelVerification but not verify', async () => {
  const lost = new Error('connection lost');
  const started = fixture(() => lost);
  await expect(started.client.admin.verify({ timeoutMs: 2_000 })).rejects.toMatchObject({ code: 'outcome_unknown' });
  expect(started.sent).toHaveLength(1);
  const ended = fixture((_, index) => (index === 0 ? lost : json(200, VERIFICATION)));
  expect(await ended.client.admin.cancelVerification('n1-x')).toEqual(VERIFICATION);
});
