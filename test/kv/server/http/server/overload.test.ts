/** Tests how requests use the byte budget and the limits of roles. The budget's own rules are in admission/. */
import { ServerResponse } from 'node:http';
import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { STALLED_MS } from '../../../../../src/kv/server/admission/byte-pool.ts';
import { eventually } from '../../../../support/eventually.ts';
import { ApiFixture, authByToken, parseRaw, type RawSocket, VALUE_BYTES } from '../api-fixture.ts';

const MIB = 1_048_576;
const VALUE = Buffer.alloc(VALUE_BYTES, 'v');

let api: ApiFixture;
beforeEach(async () => {
  vi.useFakeTimers({ toFake: ['performance', 'setTimeout', 'clearTimeout'] });
  // A category has room for two uploads of `VALUE`.
  api = await new ApiFixture({ inflightBytes: 8 * MIB }).start();
  api.auth = authByToken({ slow: { requests_per_second: 5 } });
});
afterEach(() => {
  vi.useRealTimers();
  return api.stop();
});

const pool = () => api.gate.clients.pools.data;
const as = (token: string) => ({ Authorization: token });
const upload = (key: string, token = 'a', chunked = false) =>
  api.call('PUT', `/v1/kv/${key}`, { body: VALUE, chunked, headers: as(token) });

/** Advances the time until the response has arrived. */
async function afterWaiting<T>(response: Promise<T>): Promise<T> {
  let isSettled = false;
  const settled = response.finally(() => (isSettled = true));
  await eventually(() => vi.advanceTimersByTime(10) && isSettled);
  return settled;
}

async function beginUpload(bytes: number): Promise<RawSocket> {
  const socket = await api.socket();
  socket.write(
    `PUT /v1/kv/k HTTP/1.1\r\nHost: x\r\nAuthorization: a\r\nContent-Length: ${MIB}\r\n\r\n${'x'.repeat(bytes)}`,
  );
  await eventually(() => api.connections.at(-1)?.bytesRead === socket.socket.bytesWritten);
  return socket;
}

describe.each([false, true])('an upload, chunked: %s,', (chunked) => {
  async function fillCategory(key: string): Promise<Promise<unknown>[]> {
    api.kv.held = [];
    const held = [upload(key, 'a', chunked), upload(key, 'a', chunked)];
    await eventually(() => api.kv.held?.length === 2);
    return held;
  }

  function release(): void {
    const { held } = api.kv;
    api.kv.held = null;
    for (const respond of held!) respond();
  }

  it('waits for memory, and arrives intact', { tags: 'slow' }, async () => {
    const held = await fillCategory('k');
    const waiting = upload('third', 'a', chunked);
    await eventually(() => (api.connections[2]?.bytesRead ?? 0) > 20_000);
    expect([api.kv.requests.length, pool().bytes]).toEqual([2, 4 * MIB]);
    release();
    expect((await waiting).status).toBe(201);
    await Promise.all(held);
    expect((await api.call('GET', '/v1/kv/third')).body.equals(VALUE)).toBe(true);
    await eventually(() => pool().bytes === 0);
  });

  it('gets 429 if none becomes free, while other tokens, other shards and small requests are served', {
    tags: 'slow',
  }, async () => {
    api.kv.sharded = true;
    const held = await fillCategory('dead');
    const refused = await afterWaiting(upload('dead', 'a', chunked));
    expect([refused.status, refused.json()]).toMatchObject([429, { code: 'overloaded', retryable: true }]);
    const blocked = api.kv.held;
    api.kv.held = null;
    expect((await upload('dead', 'b', chunked)).status).toBe(201);
    expect((await upload('well', 'a', chunked)).status).toBe(201);
    expect((await api.call('PUT', '/v1/kv/dead', { body: 'x', headers: as('a') })).status).toBe(200);
    api.kv.held = blocked;
    release();
    await Promise.all(held);
    expect(pool().bytes).toBe(0);
  });
});

it('keeps the connection of an upload that found no memory', async () => {
  api.kv.held = [];
  const held = [upload('k'), upload('k')];
  await eventually(() => api.kv.held?.length === 2);
  const socket = await beginUpload(20_000);
  const response = await afterWaiting(socket.until((text) => text.includes('overloaded')));
  expect(response).toMatch(/^HTTP\/1.1 429 /);
  expect(response).not.toMatch(/Connection: close/i);
  for (const respond of api.kv.held.splice(0)) respond();
  await Promise.all(held);
  socket.write(`${'x'.repeat(MIB - 20_000)}GET /livez HTTP/1.1\r\nHost: x\r\n\r\n`);
  await socket.until((text) => text.includes('HTTP/1.1 200'));
  expect([api.kv.requests.length, pool().bytes]).toEqual([2, 0]);
});

it('reserves nothing for a declared length alone, and releases an aborted upload', async () => {
  await beginUpload(100);
  expect(pool().bytes).toBe(0);
  const socket = await beginUpload(20_000);
  await eventually(() => pool().bytes === 2 * MIB);
  socket.socket.destroy();
  await eventually(() => pool().bytes === 0);
  expect(api.kv.requests).toEqual([]);
});

it('keeps the memory of a complete write until it is answered, even if its client has gone', async () => {
  api.kv.held = [];
  const socket = await beginUpload(MIB);
  await eventually(() => api.kv.held?.length === 1);
  socket.socket.resetAndDestroy();
  await eventually(() => api.connections[0]!.destroyed);
  expect(pool().bytes).toBe(2 * MIB);
  api.kv.held.pop()!();
  expect(pool().bytes).toBe(0);
});

it('ends stalled uploads only when their memory is needed', async () => {
  const [stalled] = [await beginUpload(20_000), await beginUpload(20_000)];
  await eventually(() => pool().bytes === 4 * MIB);
  vi.advanceTimersByTime(10 * STALLED_MS);
  expect(pool().counts.evicted).toBe(0);
  expect((await afterWaiting(upload('k'))).status).toBe(201);
  expect(parseRaw(await stalled!.until((text) => text.includes('request body stalled'))).status).toBe(429);
});

it('refuses reads of large values while responses are unread, until their readers count as stalled', {
  tags: 'slow',
}, async () => {
  const value = Buffer.alloc(32 * MIB, 'v');
  api.kv.scripted = { kind: 'found', value, contentType: '', revision: 1, version: 1, expiresInMs: null, shard: 's1' };
  for (let i = 0; i < 2; i++) {
    const reader = await api.socket();
    reader.socket.pause().write('GET /v1/kv/k HTTP/1.1\r\nHost: x\r\nAuthorization: a\r\n\r\n');
    await eventually(() => (api.connections[i]?.writableLength ?? 0) > 0);
  }
  const get = (token: string) => api.call('GET', '/v1/kv/k', { headers: as(token) });
  expect((await afterWaiting(get('a'))).status).toBe(429);
  expect((await get('b')).body.length).toBe(value.length);
  expect(pool().counts.evicted).toBe(0);
  vi.advanceTimersByTime(STALLED_MS);
  const served = get('a');
  await afterWaiting(eventually(() => pool().counts.evicted === 2));
  expect((await served).body.length).toBe(value.length);
});

it("leaves no part of a stream's large chunk in the socket once its memory is released", async () => {
  const chunks = ['x'.repeat(MIB + 1)];
  api.kv.watch = async () => ({ ok: true, value: { next: async () => chunks.pop() ?? null, close() {} } });
  const write = vi.spyOn(ServerResponse.prototype, 'write');
  onTestFinished(() => write.mockRestore());
  expect((await api.call('GET', '/v1/watch', { headers: as('a') })).body.length).toBe(MIB + 1);
  expect((write.mock.lastCall![0] as Buffer).buffer.byteLength).toBeLessThan(MIB);
});

it("limits a token's rate, counting each operation of a batch but no admin request", async () => {
  const get = async (token: string, path = '/v1/kv/k') => (await api.call('GET', path, { headers: as(token) })).status;
  const statuses = [];
  for (let i = 0; i < 7; i++) statuses.push(await get('slow'));
  expect(statuses).toEqual([404, 404, 404, 404, 404, 429, 429]);
  expect([await get('other'), await get('slow', '/v1/admin/tokens')]).toEqual([404, 200]);
  vi.advanceTimersByTime(1_000);
  const body = JSON.stringify({ ops: Array.from({ length: 14 }, () => ({ op: 'get', key: 'k' })) });
  expect((await api.call('POST', '/v1/batch', { body, headers: as('slow') })).status).toBe(200);
  vi.advanceTimersByTime(1_900);
  expect(await get('slow')).toBe(429);
  vi.advanceTimersByTime(200);
  expect([await get('slow'), api.gate.clients.rateLimited]).toEqual([404, 3]);
});

it('keeps the connection of a rate-limited upload', async () => {
  const replies = [];
  for (let i = 0; i < 7; i++) replies.push(await api.call('PUT', '/v1/kv/k', { body: 'v', headers: as('slow') }));
  expect([replies.at(-1)!.status, api.connections.length]).toEqual([429, 1]);
});

it.each([
  ['batch', (key: string) => ({ ops: [{ op: 'get', key }] })],
  ['txn', (key: string) => ({ success: [{ op: 'get', key }] })],
])("serves a %s of large reads while the token's others wait for an unavailable shard", async (route, bodyFor) => {
  api.kv.sharded = true;
  for (const key of ['dead', 'well']) await upload(key);
  const send = (key: string) =>
    api.call('POST', `/v1/${route}`, { body: JSON.stringify(bodyFor(key)), headers: as('a') });
  await send('dead');
  const [execute, transact] = [api.kv.execute.bind(api.kv), api.kv.transact];
  let waiting = 0;
  api.kv.execute = (request, ...rest) => (String(request.key) === 'dead' ? void waiting++ : execute(request, ...rest));
  api.kv.transact = (txn) => (String(txn.success[0]!.key) === 'dead' ? new Promise(() => waiting++) : transact(txn));
  for (let i = 0; i < 8; i++) send('dead').catch(() => {});
  await eventually(() => waiting >= 2 && api.connections.length >= 8);
  const reply = await afterWaiting(send('well'));
  expect([reply.status, reply.text.includes('overloaded')]).toEqual([200, false]);
});

it.each([
  ['long zeros as base64', Buffer.alloc(2_000), 'base64'],
  ['short zeros as text', Buffer.alloc(1_024), 'utf8'],
  ['coloured lines as text', Buffer.from('\x1b[1ma line of some text\x1b[0m\n'.repeat(100)), 'utf8'],
])('lists %s', async (_, body, encoding) => {
  await api.call('PUT', '/v1/kv/k', { body });
  expect((await api.call('GET', '/v1/kv')).json()).toMatchObject({ items: [{ encoding }] });
});
