/** Tests the probes, unknown paths and methods, reserved routes and CORS. */
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { ApiFixture } from '../api-fixture.ts';

let api: ApiFixture;
beforeEach(async () => {
  api = await new ApiFixture().start();
});
afterEach(() => api.stop());

async function expectCode(method: string, path: string, status: number, code: string, body?: string) {
  const reply = await api.call(method, path, body === undefined ? {} : { body });
  expect([reply.status, reply.json()['code']]).toEqual([status, code]);
  expect(reply.headers['content-type']).toBe('application/problem+json');
  expect(reply.headers['x-quorate-epoch']).toBe('7');
  return reply;
}

it('serves HEAD like GET, and does not reveal Express', async () => {
  const reply = await api.call('HEAD', '/v1/cluster');
  expect([reply.status, reply.body.length, reply.headers['x-powered-by']]).toEqual([200, 0, undefined]);
});

it('logs an exception without revealing it to the client', async () => {
  api.admin.throws = new Error('secret');
  expect((await expectCode('GET', '/v1/cluster', 500, 'internal')).text).not.toContain('secret');
  expect(api.logged.some(({ level }) => level === 'error')).toBe(true);
});

describe('probes', () => {
  it('/livez and /readyz ignore unknown parameters', async () => {
    expect((await api.call('GET', '/livez?x=1&x=2')).status).toBe(400);
    expect((await api.call('GET', '/livez?x=1')).json()).toEqual({ status: 'ok' });
    expect((await api.call('GET', '/readyz')).json()).toEqual({ ready: true });
    expect((await api.call('GET', '/readyz?verbose')).json()).toEqual(api.admin.readiness);
  });

  it.each([
    ['s1', 200],
    ['map', 503],
    ['cluster', 503],
  ])('/readyz?serving with a failing %s check returns %i', async (name, status) => {
    api.admin.readiness = { ready: false, checks: [{ name, ok: false, detail: 'failed' }] };
    expect((await api.call('GET', '/readyz?serving')).status).toBe(status);
  });

  it('/readyz returns 503 with the failing checks', async () => {
    const checks = [
      { name: 'map', ok: true, detail: 'epoch 7' },
      { name: 'shard s1', ok: false, detail: 'no leader' },
    ];
    api.admin.readiness = { ready: false, checks };
    const reply = await expectCode('GET', '/readyz', 503, 'unavailable');
    expect(reply.headers['retry-after']).toBe('1');
    expect(reply.json()['detail']).toBe('shard s1: no leader');
    expect((await expectCode('GET', '/readyz?verbose', 503, 'unavailable')).json()).toMatchObject({
      ready: false,
      checks,
    });
  });

  it('/metrics uses the configured handler, or is 404', async () => {
    await expectCode('GET', '/metrics', 404, 'not_found');
    await api.stop();
    api = await new ApiFixture(
      {},
      {
        prometheus: (_req, res) => {
          res.setHeader('Content-Type', 'text/plain');
          res.end('up 1\n');
        },
      },
    ).start();
    const reply = await api.call('GET', '/metrics');
    expect([reply.status, reply.text, reply.headers['x-quorate-epoch']]).toEqual([200, 'up 1\n', '7']);
    await expectCode('POST', '/metrics', 405, 'method_not_allowed', '');
  });

  it('serves /openapi.json', async () => {
    const document = (await api.call('GET', '/openapi.json')).json();
    expect(document).toMatchObject({ openapi: '3.1.0', info: { title: 'Quorate' } });
  });
});

describe('routing', () => {
  it('unknown paths are 404 as JSON', async () => {
    for (const path of [
      '/ui/x',
      '/v1',
      '/v1/cluster/',
      '/v1/admin',
      '/index.html',
      '/v1/cluster/map/x',
      '/__proto__',
    ]) {
      await expectCode('GET', path, 404, 'not_found');
    }
  });

  it.each([
    '/v1/cluster/',
    '/v1/cluster/map/',
    '/v1/admin/reshard/',
    '/v1/admin/reshard/p1/',
    '/v1/admin/verify/',
    '/livez/',
    '/readyz/',
    '/openapi.json/',
  ])('%s with its trailing slash is 404', async (path) => {
    await expectCode('GET', path, 404, 'not_found');
    expect(api.admin.calls).toEqual([]);
  });

  it.each([
    ['DELETE', '/v1/cluster', 'GET, HEAD'],
    ['PUT', '/v1/admin/reshard', 'POST, GET, HEAD'],
    ['GET', '/v1/admin/move', 'POST'],
    ['POST', '/v1/admin/settings', 'GET, HEAD, PUT'],
    ['DELETE', '/v1/admin/balance', 'GET, HEAD, POST, PUT'],
    ['DELETE', '/v1/admin/verify', 'POST, GET, HEAD'],
    ['GET', '/v1/admin/reshard/p1/cancel', 'POST'],
    ['PUT', '/v1/admin/reshard/undo', 'POST'],
    ['GET', '/v1/admin/nodes/n1', 'DELETE'],
    ['DELETE', '/v1/admin/shards/s1/members', 'GET, HEAD, POST'],
    ['GET', '/v1/batch', 'POST'],
    ['POST', '/livez', 'GET, HEAD'],
    ['OPTIONS', '/v1/cluster', 'GET, HEAD'],
  ])('%s %s is 405, Allow: %s', async (method, path, allow) => {
    const reply = await expectCode(method, path, 405, 'method_not_allowed', '');
    expect(reply.headers.allow).toBe(allow);
  });
});

describe('CORS', () => {
  const origin = 'https://console.example';

  it('is off by default', async () => {
    const reply = await api.call('GET', '/v1/kv/a', { headers: { Origin: origin } });
    expect(reply.headers['access-control-allow-origin']).toBeUndefined();
    const headers = { Origin: origin, 'Access-Control-Request-Method': 'PUT' };
    expect((await api.call('OPTIONS', '/v1/kv/a', { headers })).status).toBe(403);
  });

  it('allows only the listed origins', async () => {
    await api.stop();
    api = await new ApiFixture({ cors: { origins: [origin] } }).start();
    const asks = { 'Access-Control-Request-Method': 'PUT', 'Access-Control-Request-Headers': 'if-match' };
    const preflight = await api.call('OPTIONS', '/v1/kv/a', { headers: { Origin: origin, ...asks } });
    expect(preflight.status).toBe(204);
    expect(preflight.headers).toMatchObject({
      'access-control-allow-origin': origin,
      vary: 'Origin',
      'x-quorate-epoch': '7',
    });
    expect(preflight.headers['access-control-allow-methods']).toContain('PUT');
    expect(preflight.headers['access-control-allow-headers']).toMatch(/Idempotency-Key.*If-Match.*X-Quorate-Session/);
    for (const path of ['/v1/kv/a', '/v1/kv', '/v1/cluster', '/nowhere']) {
      const reply = await api.call('GET', path, { headers: { Origin: origin } });
      expect(reply.headers['access-control-allow-origin']).toBe(origin);
      expect(reply.headers['access-control-expose-headers']).toMatch(/ETag.*X-Quorate-Epoch/);
    }
    const stranger = await api.call('GET', '/v1/kv/a', { headers: { Origin: 'https://evil.example' } });
    expect([stranger.headers['access-control-allow-origin'], stranger.headers.vary]).toEqual([undefined, 'Origin']);
    const refused = await api.call('OPTIONS', '/v1/kv/a', { headers: { Origin: 'https://evil.example', ...asks } });
    expect(refused.status).toBe(403);
  });

  it('allows every origin with *', async () => {
    await api.stop();
    api = await new ApiFixture({ cors: { origins: ['*'] } }).start();
    const reply = await api.call('GET', '/v1/kv/a', { headers: { Origin: origin } });
    expect([reply.headers['access-control-allow-origin'], reply.headers.vary]).toEqual(['*', undefined]);
  });
});
