/** Parsing and rendering of batches, increments, touches and prefix deletes. */
import { createHash } from 'node:crypto';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { opResultSchema } from '../../../../../src/kv/api/data/ops.ts';
import type { ErrorCode, KvOutcome } from '../../../../../src/kv/api/index.ts';
import { ApiFixture } from '../api-fixture.ts';

let api: ApiFixture;
beforeEach(async () => {
  api = await new ApiFixture().start();
});
afterEach(() => api.stop());

const batch = (ops: unknown, headers = {}) => api.call('POST', '/v1/batch', { body: JSON.stringify({ ops }), headers });
const PUT = { op: 'put', key: 'k', value: 'v' };

it('returns everything that the single responses hold', async () => {
  const key = { key: '/w==', key_encoding: 'base64' };
  const value = { value: '/v4=', encoding: 'base64' };
  const reply = await batch([
    { op: 'put', ...key, ...value, content_type: 'a/b', ttl: '2s' },
    { op: 'get', ...key },
    { op: 'get', ...key, if_none_match: '1' },
    { op: 'delete', ...key, if_match: '9' },
    { op: 'delete', ...key, if_match: '"1"' },
    { op: 'get', ...key },
  ]);
  const record = { revision: '1', version: 1, content_type: 'a/b', expires_in: 2_000 };
  const expected = [
    { status: 201, revision: '1', version: 1 },
    { status: 200, ...value, ...record },
    { status: 304, ...record },
    { status: 412, revision: '1', error: expect.objectContaining({ code: 'precondition_failed' }) },
    { status: 200, revision: '2', deleted: true },
    { status: 404, error: (await api.call('GET', '/v1/kv/%FF')).json() },
  ];
  const results = opResultSchema.strict().array().parse(reply.json()['results']);
  expect(results).toEqual(expected.map((result) => ({ ...result, ...key, shard: 's1' })));
  expect(api.gate.clients.pools.data.bytes).toBe(0);
});

it.each([
  ['PUT', '', {}, PUT],
  [
    'PUT',
    '?ttl=1m',
    { 'Content-Type': 'a/b', 'If-Match': '"4"' },
    { ...PUT, ttl: '60s', content_type: 'a/b', if_match: 4 },
  ],
  ['DELETE', '', { 'If-Match': '*' }, { op: 'delete', if_match: '*' }],
  ['POST', '?op=incr', { 'If-None-Match': '*' }, { op: 'incr', by: 1, if_none_match: '*' }],
  ['POST', '?op=incr&by=-7&ttl=1s', { 'Content-Type': 'a/b' }, { op: 'incr', by: '-7', ttl: '1s' }],
  ['POST', '?op=incr&min=-1&max=0', {}, { op: 'incr', min: -1, max: '0' }],
  ['POST', '?op=touch&ttl=1s', {}, { op: 'touch', ttl: '1s' }],
])('builds the same request and fingerprint as %s %s', async (method, query, headers, op) => {
  const body = method === 'PUT' ? 'v' : '';
  await api.call(method, `/v1/kv/k${query}`, { headers: { ...headers, 'Idempotency-Key': 'i' }, body });
  await batch([{ ...op, key: 'k', idempotency_key: 'i' }]);
  expect(api.kv.requests[1]!.request).toEqual(api.kv.requests[0]!.request);
});

it.each([
  [PUT, '["PUT",0,"none","","application/octet-stream"]v'],
  [{ op: 'delete', key: 'k', if_match: 4 }, '["DELETE",0,"revision",4,"application/octet-stream"]'],
  [{ op: 'incr', key: 'k', ttl: '1s' }, '["INCR",1000,"none","","application/octet-stream"]1'],
  [{ op: 'incr', key: 'k', max: 5 }, '["INCR",0,"none","","application/octet-stream"]1,,5'],
])('keeps the stored fingerprint of %j', async (op, input) => {
  await batch([{ ...op, idempotency_key: 'i' }]);
  const fingerprint = new Uint8Array(createHash('sha256').update(input).digest().subarray(0, 16));
  expect(api.kv.requests[0]!.request).toMatchObject({ idempotency: { fingerprint } });
});

it.each([
  ['ops[1]:', 400, null],
  ['ops[1].op:', 400, { op: 'swap' }],
  ['ops[1]: Unrecognized key: "tll"', 400, { ...PUT, tll: '1s' }],
  ['ops[1].key:', 400, { ...PUT, key: '' }],
  ['ops[1].key:', 400, { ...PUT, key: '\ud800' }],
  ['ops[1].key:', 414, { ...PUT, key: 'é'.repeat(513) }],
  ['ops[1].value: is missing', 400, { op: 'put', key: 'k' }],
  ['ops[1].value:', 400, { ...PUT, value: 'a!bc', encoding: 'base64' }],
  ['ops[1].value:', 413, { ...PUT, value: 'x'.repeat(1_048_577) }],
  ['ops[1].content_type:', 400, { ...PUT, content_type: 'a\r\nb: c' }],
  ['ops[1].ttl: must be a positive integer with ms, s,', 400, { ...PUT, ttl: 5 }],
  ['ops[1].ttl:', 400, { ...PUT, ttl: '36501d' }],
  ['ops[1].ttl: is missing', 400, { op: 'touch', key: 'k' }],
  ['ops[1].by:', 400, { op: 'incr', key: 'k', by: 2 ** 53 }],
  ['ops[1].by:', 400, { op: 'incr', key: 'k', by: '9223372036854775808' }],
  ['ops[1].max:', 400, { op: 'incr', key: 'k', max: '9223372036854775808' }],
  ['ops[1].min: must not be greater than max', 400, { op: 'incr', key: 'k', min: 1, max: 0 }],
  ['ops[1].if_match:', 400, { ...PUT, if_match: '*', if_none_match: '*' }],
  ['ops[1].idempotency_key:', 400, { ...PUT, idempotency_key: 'a b' }],
])('runs nothing and reports %s with %i', async (detail, status, op) => {
  expect((await batch([PUT, op])).json()).toMatchObject({ status, detail: expect.stringContaining(detail) });
  expect(api.kv.requests).toEqual([]);
});

it('limits the operations and the body, and rejects headers that belong to an operation', async () => {
  expect((await batch([])).json()).toEqual({ results: [] });
  expect((await api.call('POST', '/v1/batch', { body: 'x'.repeat(100_000) })).json()['code']).toBe('invalid_body');
  expect((await batch(Array(1_001).fill(0))).json()['detail']).toBe('ops: must have at most 1000 elements');
  expect((await batch(['x'.repeat(4 * 1_048_576)])).status).toBe(413);
  expect((await batch([PUT], { 'Idempotency-Key': 'i' })).json()['detail']).toContain('set idempotency_key');
  expect((await batch(Array(1_000).fill(PUT))).status).toBe(200);
});

it.each([
  ['POST', '/v1/kv/k', 'op'],
  ['POST', '/v1/kv/k?op=incr&by=1.5', 'by'],
  ['POST', '/v1/kv/k?op=incr&max=', 'max'],
  ['POST', '/v1/kv/k?op=incr&min=1&max=0', 'min must not be greater than max'],
  ['POST', '/v1/kv/k?op=touch&ttl=1s&max=1', 'max requires op=incr'],
  ['POST', '/v1/kv/k?op=touch', 'ttl'],
  ['POST', '/v1/kv/k?op=touch&ttl=1s&by=1', 'by'],
  ['DELETE', '/v1/kv', 'prefix'],
  ['DELETE', '/v1/kv?prefix=&enc=b64url', 'prefix'],
  ['DELETE', '/v1/kv?start=a', 'both start and end'],
  ['DELETE', '/v1/kv?end=b', 'both start and end'],
  ['DELETE', '/v1/kv?start=&end=b', 'start is empty'],
  ['DELETE', '/v1/kv?prefix=a&end=', 'end is empty'],
  ['DELETE', '/v1/kv?prefix=a&end', 'end'],
])('rejects %s %s', async (method, target, field) => {
  expect((await api.call(method, target)).json()).toMatchObject({
    status: 400,
    detail: expect.stringContaining(field),
  });
});

describe('delete by prefix', () => {
  const deleted: KvOutcome = { kind: 'deleted', revision: 1, shard: 's1' };
  const failed = (code: ErrorCode): KvOutcome => ({ kind: 'failed', error: { code, detail: '' } });

  it.each([
    [{ deleted: 1, more: true }, [deleted, failed('no_leader')]],
    [{ status: 503 }, [failed('no_leader')]],
    [{ status: 504 }, [deleted, failed('no_leader'), failed('outcome_unknown')]],
  ])('returns %j after a failure', async (body, outcomes) => {
    await batch(outcomes.map((_, i) => ({ ...PUT, key: `k${i}` })));
    vi.spyOn(api.kv, 'batch').mockResolvedValue(outcomes);
    expect((await api.call('DELETE', '/v1/kv?prefix=k')).json()).toMatchObject(body);
  });

  it('continues past an empty page', async () => {
    await batch([PUT]);
    vi.spyOn(api.kv, 'list').mockResolvedValueOnce({ kind: 'page', items: [], next: Buffer.from('k') });
    expect((await api.call('DELETE', '/v1/kv?prefix=k')).json()).toEqual({ deleted: 1, more: false });
  });
});
