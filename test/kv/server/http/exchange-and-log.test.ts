/** Tests the key API without sockets, and the slow request log. */
import { describe, expect, it } from 'vitest';
import { type ExchangeResponse, handleApi } from '../../../support/http-exchange.ts';
import { ApiFixture } from './api-fixture.ts';
import { FakeKv } from './fake-services.ts';

const NOTHING = Buffer.alloc(0);

describe('handleApi', () => {
  it('accepts header names in any case', async () => {
    const kv = new FakeKv();
    const replies: ExchangeResponse[] = [];
    const headers = { 'content-TYPE': 'text/plain', 'If-None-Match': '*' };
    replies.push(await handleApi(kv, { method: 'PUT', url: '/v1/kv/a', headers, body: Buffer.from('v') }));
    replies.push(await handleApi(kv, { method: 'PUT', url: '/v1/kv/a', headers, body: Buffer.from('w') }));
    replies.push(await handleApi(kv, { method: 'GET', url: '/v1/kv/a', headers: {}, body: NOTHING }));
    replies.push(await handleApi(kv, { method: 'HEAD', url: '/v1/kv/a', headers: {}, body: NOTHING }));
    replies.push(await handleApi(kv, { method: 'GET', url: '/v1/other', headers: {}, body: NOTHING }));
    expect(replies.map(({ status }) => status)).toEqual([201, 412, 200, 200, 404]);
    expect(replies[1]!.headers['etag']).toBe('"1"');
    expect(replies[2]!.headers).toMatchObject({ 'content-type': 'text/plain', 'x-quorate-epoch': '7' });
    expect(replies.map(({ body }) => body.toString()).slice(2, 4)).toEqual(['v', '']);
  });

  it('rejects an oversized value before calling the service', async () => {
    const kv = new FakeKv();
    const exchange = { method: 'PUT', url: '/v1/kv/a', headers: {}, body: Buffer.alloc(5) };
    expect((await handleApi(kv, exchange, { valueBytes: 5 })).status).toBe(201);
    expect((await handleApi(kv, exchange, { valueBytes: 4 })).status).toBe(413);
    expect(kv.requests).toHaveLength(1);
  });
});

describe('log', { tags: 'slow' }, () => {
  it('logs only the first of several slow requests', async () => {
    const api = await new ApiFixture().start();
    api.kv.held = [];
    const reply = api.call('GET', '/v1/kv/a', { headers: { 'X-Request-Id': 'slow-1' } });
    const pause = () => new Promise((resolve) => setTimeout(resolve, 20));
    while (api.kv.held.length === 0) await pause();
    const second = api.call('GET', '/v1/kv/b');
    while (api.kv.held.length < 2) await pause();
    // Measure from the request's arrival.
    const heldMs = performance.now();
    while (performance.now() - heldMs <= 1_000) await pause();
    for (const release of api.kv.held.splice(0)) release();
    await Promise.all([reply, second]);
    expect(api.logged).toMatchObject([
      { level: 'info', fields: { request_id: 'slow-1', status: 404, took_ms: expect.any(Number) } },
    ]);
    await api.stop();
  });
});
