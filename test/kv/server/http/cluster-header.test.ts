/** `X-Quorate-Cluster` in requests and responses. */
import { afterAll, beforeAll, expect, it, vi } from 'vitest';
import { ApiFixture } from './api-fixture.ts';

const api = new ApiFixture({ cors: { origins: ['*'] } }, { prometheus: (_, res) => res.end() });
beforeAll(() => api.start());
afterAll(() => api.stop());

const naming = (cluster: string) => ({ headers: { 'X-Quorate-Cluster': cluster } });

it.each([
  'PUT /v1/kv/k',
  'GET /v1/kv',
  'POST /v1/batch',
  'POST /v1/txn',
  'GET /v1/watch',
  'POST /v1/admin/reshard',
  'GET /livez',
  'GET /readyz',
  'GET /metrics',
  'GET /ui/',
  'GET /unknown',
])('rejects %s for another cluster before it looks at the token', async (line) => {
  const authenticate = vi.spyOn(api.auth, 'authenticate').mockClear();
  const [method, path] = line.split(' ') as [string, string];
  const reply = await api.call(method, path, naming('c2'));
  expect([reply.status, reply.json()['code']]).toEqual([421, 'wrong_cluster']);
  expect(reply.headers).toMatchObject({ 'x-quorate-cluster': 'c1', connection: 'close' });
  expect(authenticate).not.toHaveBeenCalled();
});

it.each(['/livez', '/metrics', '/v1/kv'])('serves %s for its own cluster, and names it to browsers', async (path) => {
  const { status, headers } = await api.call('GET', path, { headers: { ...naming('c1').headers, Origin: 'http://a' } });
  expect([status, headers['x-quorate-cluster']]).toEqual([200, 'c1']);
  expect(headers['access-control-expose-headers']).toContain('X-Quorate-Cluster');
});

it('serves no named cluster before it has joined one', async () => {
  api.kv.cluster = null;
  const { status, headers } = await api.call('PUT', '/v1/kv/k', naming('c1'));
  api.kv.cluster = 'c1';
  expect([status, headers['x-quorate-cluster']]).toEqual([503, undefined]);
});
