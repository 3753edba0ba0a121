/** Tests the checks of Host, Origin and fetch metadata on the real server. */
import { afterAll, beforeAll, expect, it } from 'vitest';
import { ApiFixture } from '../api-fixture.ts';

const APP = 'https://app.example';
const api = new ApiFixture({ cors: { origins: [APP] }, hosts: ['KV.example'] });
beforeAll(() => api.start());
afterAll(() => api.stop());

type Headers = Record<string, string>;
const metadata = (site: string, dest: string): Headers => ({ 'Sec-Fetch-Site': site, 'Sec-Fetch-Dest': dest });

it.each<Headers>([
  {},
  ...['localhost:1', 'a.localhost', '[::1]:7001', '10.0.0.1', 'kv.EXAMPLE.:443'].map((Host) => ({ Host })),
  { Host: 'kv.example:7001', Origin: 'http://kv.example:7001' },
  { Host: 'kv.example', Origin: 'https://kv.example' },
  { Origin: 'https://proxy.example', ...metadata('same-origin', 'empty') },
  { Origin: APP, ...metadata('cross-site', 'image') },
  metadata('none', 'document'),
  metadata('cross-site', 'document'),
])('accepts %j', async (headers) => {
  expect((await api.call('GET', '/v1/kv', { headers })).status).toBe(200);
});

const HOSTS = ['evil.example', 'localhost.evil.example', '127.0.0.1.evil.example', 'notlocalhost', 'localhost:1@x'];
const ORIGINS = ['https://evil.example', 'null', '', `${APP}.evil.example`, 'http://app.example', 'http://127.0.0.1:1'];
const CODE = ['script', 'worker', 'sharedworker', 'serviceworker', 'audioworklet', 'style', 'xslt', 'object', 'embed'];

it.each<readonly [Headers, string]>([
  ...HOSTS.map((Host) => [{ Host, Origin: `http://${Host}` }, 'http.allowed_hosts'] as const),
  ...ORIGINS.map((Origin) => [{ Origin }, 'cors.origins'] as const),
  ...CODE.map((dest) => [metadata('same-origin', dest), dest] as const),
  [{ Host: 'kv.example', Origin: 'http://kv.example', ...metadata('cross-site', 'empty') }, 'cors.origins'],
  [{ Origin: APP, ...metadata('cross-site', 'script') }, 'script'],
  [metadata('same-site', 'image'), 'cors.origins'],
  [metadata('cross-site', 'iframe'), 'cors.origins'],
])('rejects %j', async (headers, detail) => {
  const reply = await api.call('GET', '/v1/kv', { headers });
  expect(reply.json()).toMatchObject({
    status: 403,
    code: 'permission_denied',
    detail: expect.stringContaining(detail),
  });
});

it.each([
  ['PUT', '/v1/kv/a'],
  ['POST', '/v1/kv/a?op=incr'],
  ['POST', '/v1/batch'],
  ['POST', '/v1/txn'],
  ['GET', '/v1/watch'],
  ['POST', '/v1/admin/reshard'],
  ['GET', '/metrics'],
  ['GET', '/no-such-route'],
])('checks %s %s before routing it', async (method, path) => {
  for (const headers of [{ Origin: 'https://evil.example' }, { Host: 'evil.example' }]) {
    expect((await api.call(method, path, { headers, body: '{}' })).status).toBe(403);
  }
});
