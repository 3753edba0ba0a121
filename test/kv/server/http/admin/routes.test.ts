/** Tests routing, validation and statuses of the admin routes against a fake service. */
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { fail, ok } from '../../../../../src/kv/api/result.ts';
import { ApiFixture } from '../api-fixture.ts';
import { RESPONSE } from '../fake-services.ts';

let api: ApiFixture;
beforeEach(async () => {
  api = await new ApiFixture().start();
});
afterEach(() => api.stop());

/** @param line `METHOD target [body]` */
function send(line: string, extraQuery?: string) {
  const [, method = '', target = '', body = ''] = /^(\S+) (\S+) ?(.*)$/.exec(line)!;
  const query = extraQuery === undefined ? '' : `${target.includes('?') ? '&' : '?'}${extraQuery}`;
  return api.call(method, target + query, { body });
}

async function expectRejected(line: string, code: string, detail: RegExp, extraQuery?: string) {
  const reply = await send(line, extraQuery);
  const label = line.slice(0, 100);
  expect([reply.status, reply.headers['content-type']], label).toEqual([400, 'application/problem+json']);
  expect(reply.json(), label).toMatchObject({ code, detail: expect.stringMatching(detail) });
  expect(api.admin.calls).toEqual([]);
}

const PLAN = '/v1/admin/reshard/x1';
const MEMBERS = '/v1/admin/shards/s1/members';
const TRANSFER = '/v1/admin/shards/s1/transfer-leader';
const VERIFY_DEFAULTS = { shards: [], plan: null, mib_per_s: 8, give_up_ms: 21_600_000 };

const ROUTES: [request: string, handler: string, input: object, status?: number, location?: string][] = [
  ['GET /v1/cluster', 'cluster', {}],
  ['GET /v1/cluster/map', 'map', {}],
  ['GET /v1/cluster/locate?key=a+b', 'locate', { key: Buffer.from('a b') }],
  ['GET /v1/cluster/hot', 'hot', { limit: 10 }],
  ['POST /v1/admin/reshard {"shards":4}', 'reshard', { shards: 4, dry_run: false }, 202, PLAN],
  [
    'POST /v1/admin/move {"slots":"0-9,20","to":"s2"}',
    'move',
    { slots: '0-9,20', to: 's2', dry_run: false },
    202,
    PLAN,
  ],
  ['GET /v1/admin/plans', 'plans', {}],
  ['GET /v1/admin/reshard', 'latestPlan', {}],
  ['GET /v1/admin/reshard/p%201', 'plan', { id: 'p 1' }],
  [`GET ${PLAN}/receipts`, 'receipts', { id: 'x1', after: 0, limit: 1_000 }],
  [`POST ${PLAN}/pause`, 'pausePlan', { id: 'x1' }],
  [`POST ${PLAN}/resume`, 'resumePlan', { id: 'x1' }],
  [`PUT ${PLAN}/speed {"fast":false}`, 'setPlanSpeed', { id: 'x1', fast: false }],
  [`POST ${PLAN}/cancel {}`, 'cancelPlan', { id: 'x1' }],
  ['GET /v1/admin/balance', 'balance', {}],
  ['POST /v1/admin/balance', 'startBalance', { dry_run: false }, 202, PLAN],
  ['PUT /v1/admin/balance {"auto":true}', 'setBalance', { auto: true }],
  ['POST /v1/admin/nodes {"peer":"127.0.0.1:7104"}', 'addNode', { peer: '127.0.0.1:7104' }],
  ['GET /v1/admin/nodes/n4/ok-to-stop', 'okToStop', { id: 'n4' }, 200],
  ['POST /v1/admin/nodes/n4/replace', 'replaceNode', { id: 'n4' }, 202],
  ['DELETE /v1/admin/nodes/n4', 'removeNode', { id: 'n4' }, 202],
  [`GET ${MEMBERS}`, 'members', { id: 's1' }],
  [
    `POST ${MEMBERS} {"add":["n4"]}`,
    'changeMembers',
    { id: 's1', add: ['n4'], remove: [] },
    202,
    '/v1/admin/shards/x1/members',
  ],
  [`POST ${TRANSFER} {"to":"n2"}`, 'transferLeader', { id: 's1', to: 'n2' }],
  ['GET /v1/admin/settings', 'settings', {}],
  ['PUT /v1/admin/settings {"auto_replace":true}', 'changeSettings', { auto_replace: true }],
  ['PUT /v1/admin/settings {"rebuild_after":"1h"}', 'changeSettings', { rebuild_after: '1h' }],
  ['POST /v1/admin/verify', 'verify', VERIFY_DEFAULTS, 202, '/v1/admin/verify/x1'],
  ['GET /v1/admin/verify', 'verifications', {}],
  ['GET /v1/admin/verify/n2-xyz', 'verification', { id: 'n2-xyz' }],
  ['POST /v1/admin/verify/n2-xyz/cancel', 'cancelVerification', { id: 'n2-xyz' }],
];

describe.each(ROUTES)('%s', (request, handler, input, status = 200, location = undefined) => {
  it('calls its handler and returns the result', async () => {
    const reply = await send(request);
    expect([reply.status, reply.headers.location, reply.json()]).toEqual([status, location, RESPONSE]);
    expect(reply.headers).toMatchObject({ 'content-type': 'application/json; charset=utf-8', 'x-quorate-epoch': '7' });

    api.admin.result = fail('plan_impossible', 'needs 3 hosts');
    const failed = await send(request, 'timeout=2s');
    expect([failed.status, failed.headers.location]).toEqual([422, undefined]);
    expect(failed.json()).toMatchObject({ code: 'plan_impossible', detail: 'needs 3 hosts' });
    expect(api.admin.calls).toStrictEqual([
      [handler, input, 8_000],
      [handler, input, 2_000],
    ]);
  });

  it('rejects invalid timeouts, unknown parameters and unknown fields', async () => {
    for (const query of ['timeout=0s', 'timeout=61s', 'timeout=5', 'wait=true', 'timeout=1s&timeout=1s']) {
      await expectRejected(request, 'invalid_argument', /timeout/, query);
    }
    const [method, path, body = '{}'] = request.split(' ');
    if (method === 'GET') return;
    const extended = JSON.stringify({ ...JSON.parse(body), force: true });
    await expectRejected(`${method} ${path} ${extended}`, 'invalid_body', /"force"/);
    await expectRejected(`${method} ${path} {`, 'invalid_body', /not JSON/);
    await expectRejected(`${method} ${path} ${body}${' '.repeat(70_000)}`, 'invalid_body', /larger than 65536 bytes/);
    for (const other of ['[]', 'null', '4', '"x"']) {
      await expectRejected(`${method} ${path} ${other}`, 'invalid_body', /^the body must be a JSON object$/);
    }
  });
});

it.each<[string, object]>([
  ['GET /v1/cluster/map?epoch=3', { epoch: 3 }],
  ['GET /v1/cluster/map?wait_epoch=8', { wait_epoch: 8 }],
  ['GET /v1/cluster/locate?key=_w&enc=b64url', { key: Buffer.from([0xff]) }],
  ['GET /v1/cluster/hot?limit=20', { limit: 20 }],
  [`GET ${PLAN}/receipts?after=7&limit=2`, { id: 'x1', after: 7, limit: 2 }],
  ['DELETE /v1/admin/nodes/host-5.rack_1 {}', { id: 'host-5.rack_1' }],
  [`POST ${MEMBERS} {"add":["n4","n5"],"remove":["n1"]}`, { id: 's1', add: ['n4', 'n5'], remove: ['n1'] }],
  [`POST ${MEMBERS} {"add":[],"remove":["n1"]}`, { id: 's1', add: [], remove: ['n1'] }],
])('decodes %s', async (request, input) => {
  await send(request);
  expect(api.admin.calls[0]?.[1]).toStrictEqual(input);
});

const LIMITS = { dry_run: true, max_pause_ms: 200, max_rate_bytes: 1_024 };

it.each<[string, object]>([
  ['POST /v1/admin/reshard', { shards: 4, replicas: 3, by: 'bytes', weights: { s1: 2, s12: 0.5 }, ...LIMITS }],
  ['POST /v1/admin/reshard', { shards: 4, exclude_shards: ['s3'], exclude_nodes: ['n2', 'rack-7.a'], ...LIMITS }],
  ['POST /v1/admin/move', { slots: '7', to: 's2', ...LIMITS }],
  ['POST /v1/admin/balance', LIMITS],
  ['PUT /v1/admin/balance', { limit_percent: 50, hold_s: 60 }],
  ['POST /v1/admin/nodes', { peer: '[::1]:7104' }],
  ['PUT /v1/admin/settings', { rebuild_after: null }],
  ['POST /v1/admin/verify', { shards: ['s1', 's12'], plan: 'p5', mib_per_s: 64, give_up_ms: 60_000 }],
])('%s accepts %j', async (request, body) => {
  await send(`${request} ${JSON.stringify(body)}`);
  expect(api.admin.calls[0]?.[1]).toStrictEqual(body);
});

it('returns 200 without Location for a plan that was not started', async () => {
  api.admin.result = ok({ id: 'dry-run', state: 'planned' });
  for (const [request] of ROUTES.filter(([, , , , location]) => location === PLAN)) {
    const reply = await send(request);
    expect([reply.status, reply.headers.location]).toEqual([200, undefined]);
  }
});

it.each<[request: string, valid: object, invalid: Record<string, unknown[]>]>([
  [
    'POST /v1/admin/reshard',
    { shards: 4 },
    {
      shards: [undefined, 0, 1.5, '4', 20_000],
      dry_run: ['yes'],
      replicas: [0],
      by: ['size'],
      weights: [{ one: 2 }, { s1: 0 }, { s1: '2' }, ['s1']],
      exclude_shards: ['s1', ['one']],
      exclude_nodes: [['-']],
    },
  ],
  ['POST /v1/admin/move', { slots: '1', to: 's2' }, { slots: [undefined, '', 'a', '1-'], to: [undefined, 'x'] }],
  ['POST /v1/admin/balance', {}, { dry_run: ['yes'], max_pause_ms: [0], max_rate_bytes: [1_023] }],
  [`PUT ${PLAN}/speed`, {}, { fast: [undefined, 'yes'] }],
  ['PUT /v1/admin/balance', {}, { auto: ['on'], limit_percent: [9, 30.5], hold_s: [0] }],
  ['POST /v1/admin/nodes', {}, { peer: [7104, `${'h'.repeat(400)}:7104`] }],
  [`POST ${MEMBERS}`, {}, { add: ['n4', [4], Array.from({ length: 65 }, (_, i) => `n${i}`)] }],
  [`POST ${TRANSFER}`, {}, { to: [undefined, 2] }],
  ['PUT /v1/admin/settings', {}, { rebuild_after: [600] }],
  [
    'POST /v1/admin/verify',
    {},
    { shards: ['s1', []], plan: [5, '', null], mib_per_s: [0, 1.5, 1025], give_up_ms: [10] },
  ],
])('%s names the invalid field', async (request, valid, invalid) => {
  for (const [field, values] of Object.entries(invalid)) {
    for (const value of values) {
      const body = JSON.stringify({ ...valid, [field]: value });
      await expectRejected(`${request} ${body}`, 'invalid_body', new RegExp(`^${field}[.:[]`));
    }
  }
});

it.each<[string, RegExp]>([
  ['POST /v1/admin/nodes', /^peer: is missing$/],
  [
    'PUT /v1/admin/settings {}',
    /rebuild_after, auto_replace, auto_split_bytes, verify_every, audit_writes: set at least one$/,
  ],
  ['PUT /v1/admin/settings {"audit_writes":"app/"}', /audit_writes/],
  ['PUT /v1/admin/settings {"audit_writes":["\\ud800"]}', /audit_writes.* valid UTF-8/],
  [`PUT /v1/admin/settings {"audit_writes":["${'é'.repeat(513)}"]}`, /audit_writes.* at most 1024 bytes/],
  [`PUT /v1/admin/settings {"audit_writes":[${Array(65).fill('"a"')}]}`, /audit_writes.* at most 64 elements/],
  ['PUT /v1/admin/settings {"verify_every":"9s"}', /verify_every.* from 10s/],
  ['PUT /v1/admin/settings {"auto_split_bytes":10}', /auto_split_bytes/],
  ['PUT /v1/admin/balance', /name at least one$/],
  [`POST ${MEMBERS} {}`, /^add, remove: name at least one node/],
  [`POST ${MEMBERS} {"add":[],"remove":[]}`, /^add, remove: name at least one node/],
  [`POST ${MEMBERS} {"add":["n4"],"remove":["n 1"]}`, /^remove\[0\]: must be a node id/],
  [`POST ${MEMBERS} {"add":["n4","n4"]}`, /^add\[1\]: n4 is named twice/],
  [`POST ${MEMBERS} {"add":["n4"],"remove":["n4"]}`, /^remove\[0\]: n4 is named twice/],
  [`POST ${TRANSFER} {"to":""}`, /^to: must be a node id/],
  ['POST /v1/admin/verify {"shards":["1"]}', /^shards\[0\]: must be a shard id such as "s1"/],
  ['POST /v1/admin/verify {"shards":["s1","s1"]}', /^shards: a shard is named twice/],
])('explains the error in %s', (request, detail) => expectRejected(request, 'invalid_body', detail));

it.each(['', '127.0.0.1', '127.0.0.1:0', '127.0.0.1:70000', 'http://127.0.0.1:7104'])('rejects the peer "%s"', (peer) =>
  expectRejected(`POST /v1/admin/nodes {"peer":"${peer}"}`, 'invalid_body', /^peer: must be host:port/),
);

it.each(['10', 'off', '999ms', '36501d', '9999999999999d'])('rejects rebuild_after "%s"', async (value) => {
  const detail = /^rebuild_after: must be null, or a duration like "10m", from 1s to 36500d/;
  await expectRejected(`PUT /v1/admin/settings {"rebuild_after":"${value}"}`, 'invalid_body', detail);
});

it.each([
  ['/v1/cluster/map', ['epoch=x', 'epoch=-1', 'epoch=', 'epoch=01', 'wait_epoch=1.5', 'epoch=99999999999999999999']],
  ['/v1/cluster/hot', ['limit=0', 'limit=1001', 'limit=x', 'limit=']],
  [`${PLAN}/receipts`, ['after=-1', 'after=x', 'limit=0', 'limit=1001']],
])('rejects invalid integers in the query of %s', async (path, queries) => {
  for (const query of queries) await expectRejected(`GET ${path}?${query}`, 'invalid_argument', /must be an integer/);
});

it('rejects epoch together with wait_epoch', () =>
  expectRejected('GET /v1/cluster/map?epoch=1&wait_epoch=2', 'invalid_argument', /mutually exclusive/));

it('rejects a missing or oversized key in a query', async () => {
  await expectRejected('GET /v1/cluster/locate', 'invalid_key', /^key is missing/);
  const reply = await send(`GET /v1/cluster/locate?key=${'a'.repeat(1_025)}`);
  expect([reply.status, reply.json()['code']]).toEqual([414, 'key_too_large']);
});

it.each(['-n4', 'n%204', 'n4%0A', 'n'.repeat(64)])('rejects the node id %s in a path', (id) =>
  expectRejected(`DELETE /v1/admin/nodes/${id}`, 'invalid_argument', /^id: must be a node id/),
);

it.each(['S1', 's0', '1', 'n1', 's1%20', 's9999999999'])('rejects the shard id %s in a path', async (id) => {
  for (const [request] of ROUTES.filter(([line]) => line.includes('/s1/'))) {
    await expectRejected(request.replace('/s1/', `/${id}/`), 'invalid_argument', /^id: must be a shard id/);
  }
});

it.each([
  'application/json',
  'application/json; charset=utf8',
  'application/x-www-form-urlencoded',
  'text/plain; charset=iso-8859-1',
  'not a type',
])('parses the body as JSON with Content-Type: %s', async (type) => {
  const request = { body: '{"shards":4}', headers: { 'Content-Type': type } };
  expect((await api.call('POST', '/v1/admin/reshard', request)).status).toBe(202);
});
