/** Authorization at the HTTP level: its order relative to the body, redacted responses and what is logged. */
import { once } from 'node:events';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { ok } from '../../../src/kv/api/result.ts';
import { SecureFixture } from './secure-fixture.ts';

let api: SecureFixture;
beforeEach(async () => {
  api = await new SecureFixture().start();
});
afterEach(() => api.stop());

/** Sends the head of a request and waits for the first response, which may be `100 Continue`. */
async function announce(line: string, token: string, length: number) {
  const socket = await api.socket();
  const headers = ['Host: x', `Authorization: Bearer ${token}`, 'Expect: 100-continue', `Content-Length: ${length}`];
  socket.write(`${line} HTTP/1.1\r\n${headers.join('\r\n')}\r\nConnection: close\r\n\r\n`);
  await socket.until((text) => text.includes('\r\n\r\n'));
  return socket;
}

it.each([
  ['PUT /v1/kv/app/k', 'other'],
  ['POST /v1/txn', 'monitor'],
  ['PUT /v1/admin/access', 'monitor'],
])('denies %s before it reads the body', async (line, role) => {
  expect((await announce(line, 'guess', 10)).received).toMatch(/^HTTP\/1.1 401/);
  expect((await announce(line, api.issue([role]), 10)).received).toMatch(/^HTTP\/1.1 403/);
});

it.each([
  ['PUT /v1/kv/app/k', 'v'],
  ['POST /v1/batch', '{"ops":[{"op":"delete","key":"k"}]}'],
  ['POST /v1/admin/tokens', '{"name":"spare","roles":["admin"]}'],
])('denies %s if the token is revoked during the upload', async (line, body) => {
  const token = api.issue(['admin']);
  const socket = await announce(line, token, body.length);
  await api.revoke(token);
  socket.write(body);
  expect(await socket.untilClosed()).toMatch(/^HTTP\/1.1 100.*HTTP\/1.1 401/s);
});

it('disconnects a watcher that does not read once its token is revoked', { tags: 'slow' }, async () => {
  api.kv.watch = async () => ok({ next: async () => 'x'.repeat(1_048_576), close() {} });
  const token = api.issue(['app']);
  const socket = await api.socket();
  socket.socket
    .pause()
    .write(`GET /v1/watch?prefix=app/ HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer ${token}\r\n\r\n`);
  await vi.waitFor(() => expect(api.connections[0]!.writableLength).toBeGreaterThan(0), 20_000);
  await api.revoke(token);
  await once(api.connections[0]!, 'close');
  expect(api.gate.clients.pools.data.bytes).toBe(0);
  socket.socket.destroy();
});

it('does not start a write whose token was revoked while it waited for room', async () => {
  const token = api.issue(['app']);
  const put = () =>
    api.call('PUT', '/v1/kv/app/k', { body: Buffer.alloc(1_048_576), headers: { Authorization: `Bearer ${token}` } });
  api.kv.held = [];
  const replies = Array.from({ length: 5 }, put);
  await vi.waitFor(
    () => expect(api.connections.filter(({ bytesRead }) => bytesRead > 1_048_576)).toHaveLength(5),
    20_000,
  );
  await vi.waitFor(() => expect(api.kv.held).toHaveLength(3), 20_000);
  await api.revoke(token);
  for (const respond of api.kv.held) respond();
  expect((await Promise.all(replies)).filter(({ status }) => status === 401)).toHaveLength(2);
  expect(api.kv.requests).toHaveLength(3);
});

it('authenticates each pipelined request by itself, also after a half-close', async () => {
  const socket = await api.socket();
  const put = (header: string) => `PUT /v1/kv/app/k HTTP/1.1\r\nHost: x\r\n${header}Content-Length: 1\r\n\r\nv`;
  socket.socket.end(put(`Authorization: bearer ${api.issue(['app'])}\r\n`) + put(''));
  expect(await socket.untilClosed()).toMatch(/^HTTP\/1.1 201.*HTTP\/1.1 401/s);
});

it.each(['keys', 'contended_keys'])('shows only the hot %s that the caller may read', async (list) => {
  const keys = [
    { key: 'app/k', key_encoding: 'utf8' },
    { key: 'app/', key_encoding: 'base64' },
  ];
  api.admin.result = ok({ keys, contended_keys: keys });
  const seen = async (...roles: string[]) => (await api.callAs(api.issue(roles), 'GET /v1/cluster/hot')).json()[list];
  expect(await seen('admin')).toEqual(keys);
  expect(await seen('monitor', 'reader')).toEqual([keys[0]]);
  expect(await seen('monitor')).toEqual([]);
});

it('shows the keys and details of a verification only to admins', async () => {
  api.admin.result = ok({ shards: [{ differences: [{ kind: 'record', key: 'secret', detail: 'secret' }] }] });
  const seen = async (role: string) => (await api.callAs(api.issue([role]), 'GET /v1/admin/verify/v1')).text;
  expect(await seen('admin')).toContain('secret');
  expect(await seen('monitor')).toContain('"kind":"record"');
  expect(await seen('monitor')).not.toContain('secret');
});

it('does not tell an anonymous probe why the node is not ready', async () => {
  api.admin.readiness = { ready: false, checks: [{ name: 's1', ok: false, detail: 'corrupt' }] };
  expect((await api.callAs(null, 'GET /readyz')).json()).toMatchObject({
    status: 503,
    detail: 'this node is not ready',
  });
  expect((await api.callAs(api.issue(['monitor']), 'GET /readyz')).text).toContain('corrupt');
});

it('audits who did what, from where and with which result', async () => {
  const [admin, monitor] = [api.issue(['admin']), api.issue(['monitor'])];
  await api.callAs(monitor, 'GET /v1/cluster');
  for (const token of [admin, monitor]) await api.callAs(token, 'POST /v1/admin/reshard', { shards: 3 });
  api.admin.throws = new Error('bug');
  await api.callAs(admin, 'POST /v1/admin/reshard', { shards: 4 });
  const common = { audit: true, address: '127.0.0.1', method: 'POST', path: '/v1/admin/reshard' };
  expect(api.audited).toMatchObject([
    { ...common, token_name: 'admin', input: { shards: 3 }, status: 202, location: '/v1/admin/reshard/x1' },
    { ...common, token_name: 'monitor', token_id: expect.any(String), status: 403, reason: 'permission' },
    { ...common, input: { shards: 4 }, status: 500 },
  ]);
});

it.each([
  ['bad JSON', 'PUT /v1/admin/roles/r', { body: '{"grants":' }, 400],
  ['an invalid field', 'PUT /v1/admin/roles/r', { body: '{"grants":1}' }, 400],
  ['an unknown parameter', 'GET /v1/admin/tokens?secret=hunter2', {}, 400],
  ['a malformed escape', 'DELETE /v1/admin/roles/%zz%0a', {}, 400],
  ['an oversized body', 'POST /v1/admin/tokens', { body: ' '.repeat(70_000) }, 400],
  ['a page of a restore', 'PUT /v1/admin/restore/x/records', {}, 400],
  ['a request that needs only monitor', 'GET /v1/admin/settings?timeout=never', {}, 400],
  ['an unsupported expectation', 'POST /v1/admin/tokens', { headers: { Expect: 'magic' } }, 400],
  ['a foreign origin', 'POST /v1/admin/tokens', { headers: { Origin: 'https://evil.example' } }, 403],
  ['an unknown path', 'POST /v1/admin/nothing', {}, 404],
  ['a wrong method', 'PATCH /v1/admin/tokens', {}, 405],
  ['another cluster', 'GET /v1/admin/tokens', { headers: { 'X-Quorate-Cluster': 'other' } }, 421],
])('audits %s once, with the token', async (_, line, options: { body?: string; headers?: object }, status) => {
  const [method, target] = line.split(' ') as [string, string];
  const token = api.issue(['admin']);
  await api.auth.refresh();
  const headers = { ...options.headers, Authorization: `Bearer ${token}` };
  expect((await api.call(method, target, { ...options, headers })).status).toBe(status);
  const path = target.split('?')[0];
  expect(api.audited).toMatchObject([{ msg: 'admin request', token_name: 'admin', method, path, status }]);
  expect(JSON.stringify(api.audited)).not.toContain('hunter2');
});

it('logs no token that was put in the wrong place, and no value', async () => {
  api.debug = true;
  const token = api.issue(['admin']);
  await api.callAs(null, `GET /v1/kv/k?access_token=${token}`);
  await api.callAs(token, `DELETE /v1/admin/tokens/${token}`);
  await api.callAs(token, 'POST /v1/admin/tokens', { name: token, roles: ['admin'] });
  await api.callAs(api.issue(['app']), 'POST /v1/txn', { success: [{ op: 'put', key: 'k', value: 'hunter2' }] });
  expect([api.audited.length, api.logged.length]).toEqual([4, 4]);
  expect(JSON.stringify([api.audited, api.logged])).not.toMatch(/qrt_|hunter2/);
});
