/** Tests the HTTP server at the socket level: body limits, pipelining, malformed messages and shutdown. */
import { once } from 'node:events';
import type { Socket } from 'node:net';
import { afterEach, describe, expect, it } from 'vitest';
import type { KvService } from '../../../../../src/kv/api/index.ts';
import { eventually } from '../../../../support/eventually.ts';
import { ApiFixture, parseRaw, type RawSocket, VALUE_BYTES } from '../api-fixture.ts';

let api: ApiFixture;
afterEach(() => api.stop());

async function start(...args: ConstructorParameters<typeof ApiFixture>): Promise<void> {
  api = await new ApiFixture(...args).start();
}

/** Resolves once the server has read the text from its latest connection. */
async function sendPart(socket: RawSocket, text: string): Promise<void> {
  socket.write(text);
  await eventually(() => api.connections.at(-1)?.bytesRead === socket.socket.bytesWritten);
}

function chunk(bytes: number): string {
  return `${bytes.toString(16)}\r\n${'x'.repeat(bytes)}\r\n`;
}

/** Runs the event loop, to give unwanted events a chance to occur. */
async function turns(count: number): Promise<void> {
  for (let i = 0; i < count; i++) await new Promise((resolve) => setImmediate(resolve));
}

const get = (path: string): string => `GET ${path} HTTP/1.1\r\nHost: x\r\n\r\n`;
const put = (key: string, value: string): string =>
  `PUT /v1/kv/${key} HTTP/1.1\r\nHost: x\r\nContent-Length: ${value.length}\r\n\r\n${value}`;
const statusesIn = (received: string): number[] =>
  [...received.matchAll(/HTTP\/1\.1 (\d{3})/g)].map((match) => Number(match[1]));

describe('value size limit', () => {
  it.each([false, true])('stores a value of the maximum size, chunked: %s', async (chunked) => {
    await start();
    const body = Buffer.alloc(VALUE_BYTES, 'v');
    expect((await api.call('PUT', '/v1/kv/a', { body, chunked })).status).toBe(201);
    expect((await api.call('GET', '/v1/kv/a')).body.equals(body)).toBe(true);
  });

  it.each([false, true])('rejects one byte more before calling the service, chunked: %s', async (chunked) => {
    await start();
    const reply = await api.call('PUT', '/v1/kv/a', { body: Buffer.alloc(VALUE_BYTES + 1), chunked });
    expect([reply.status, reply.json()['code']]).toEqual([413, 'value_too_large']);
    expect(api.kv.requests).toEqual([]);
    expect(api.gate.clients.pools.data.bytes).toBe(0);
    // The next request of the same client works.
    expect((await api.call('PUT', '/v1/kv/a', { body: 'x' })).status).toBe(201);
  });

  it('delivers the 413 while a huge body is still being sent', async () => {
    await start();
    const reply = await api.call('PUT', '/v1/kv/a', { body: Buffer.alloc(32 * VALUE_BYTES) });
    expect([reply.status, reply.headers.connection]).toEqual([413, 'close']);
  });

  it('rejects an endless chunked body at the limit', async () => {
    await start();
    const socket = await api.socket();
    socket.write('PUT /v1/kv/a HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n');
    for (let i = 0; i < 17; i++) socket.write(chunk(65_536));
    const reply = parseRaw(await socket.until((text) => text.includes('value_too_large')));
    expect(reply.status).toBe(413);
    socket.socket.destroy();
  });

  it('assembles a body that arrives in parts', async () => {
    await start();
    const socket = await api.socket();
    await sendPart(socket, 'PUT /v1/kv/a HTTP/1.1\r\nHost: x\r\nContent-Length: 6\r\n\r\nab');
    await sendPart(socket, 'cd');
    socket.write('ef');
    await socket.until((text) => text.includes('201 Created'));
    await sendPart(socket, 'PUT /v1/kv/b HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n');
    socket.write('3\r\ndef\r\n0\r\n\r\n');
    await socket.until((text) => text.split('201 Created').length === 3);
    expect((await api.call('GET', '/v1/kv/a')).text).toBe('abcdef');
    expect((await api.call('GET', '/v1/kv/b')).text).toBe('abcdef');
    expect(api.gate.clients.pools.data.bytes).toBe(0);
    socket.socket.destroy();
  });
});

describe('an oversized admin body', () => {
  it.each([
    ['declared', 'Content-Length: 5000000000', 'x'],
    ['chunked', 'Transfer-Encoding: chunked', chunk(65_537)],
  ])('is rejected while it is still being sent, %s', async (_, framing, part) => {
    await start();
    const socket = await api.socket();
    socket.write(`POST /v1/admin/reshard HTTP/1.1\r\nHost: x\r\n${framing}\r\n\r\n${part}`);
    const reply = parseRaw(await socket.until((text) => text.includes('larger than 65536 bytes')));
    expect(reply.status).toBe(400);
    expect(api.admin.calls).toEqual([]);
    socket.socket.destroy();
  });
});

describe('Expect: 100-continue', () => {
  it('requests the body of a valid PUT', async () => {
    await start();
    const socket = await api.socket();
    socket.write('PUT /v1/kv/a HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\nExpect: 100-continue\r\n\r\n');
    await socket.until((text) => text.includes('100 Continue'));
    expect(api.kv.requests).toEqual([]);
    socket.write('abc');
    await socket.until((text) => text.includes('201 Created'));
    expect((await api.call('GET', '/v1/kv/a')).text).toBe('abc');
    socket.socket.destroy();
  });

  it.each([
    ['PUT', '/v1/kv/a', VALUE_BYTES + 1, 413],
    ['PUT', '/v1/kv/%zz', 3, 400],
    ['POST', '/v1/admin/reshard', 65_537, 400],
    ['POST', '/v1/nowhere', 3, 404],
  ])('rejects %s %s with %d bytes without requesting the body', async (method, path, length, status) => {
    await start();
    const socket = await api.socket();
    socket.write(`${method} ${path} HTTP/1.1\r\nHost: x\r\nContent-Length: ${length}\r\nExpect: 100-continue\r\n\r\n`);
    const text = await socket.untilClosed();
    expect(text).not.toContain('100 Continue');
    expect(parseRaw(text).status).toBe(status);
  });

  it('requests the body of an admin call', async () => {
    await start();
    const socket = await api.socket();
    const head = 'POST /v1/admin/reshard HTTP/1.1\r\nHost: x\r\nContent-Length: 12\r\nExpect: 100-continue\r\n\r\n';
    socket.write(head);
    await socket.until((text) => text.includes('100 Continue'));
    socket.write('{"shards":4}');
    await socket.until((text) => text.includes('202 Accepted'));
    socket.socket.destroy();
  });

  it('rejects other expectations', async () => {
    await start();
    const reply = await api.call('GET', '/v1/kv/a', { headers: { Expect: 'wonders' } });
    expect([reply.status, reply.json()['code']]).toEqual([400, 'invalid_argument']);
  });
});

describe('connections', () => {
  it('runs pipelined requests one at a time', async () => {
    await start();
    api.kv.held = [];
    const socket = await api.socket();
    socket.write(
      `${put('a', '1')}${get('/v1/kv/a')}${get('/v1/kv/%zz')}${put('a', '2')}${get('/v1/kv/a')}${get('/livez')}`,
    );
    for (let begun = 1; begun <= 4; begun++) {
      await eventually(() => api.kv.requests.length === begun);
      await turns(5);
      expect([api.kv.requests.length, api.kv.held.length]).toEqual([begun, 1]);
      api.kv.held.pop()!();
    }
    const text = await socket.until((received) => received.includes('"ok"'));
    expect(statusesIn(text)).toEqual([201, 200, 400, 200, 200, 200]);
    expect(text.match(/^[12](?=HTTP)/gm)).toEqual(['1', '2']);
    socket.socket.destroy();
  });

  it('queues pipelined admin requests too', async () => {
    await start();
    api.kv.held = [];
    const socket = await api.socket();
    socket.write(
      `${put('a', '1')}POST /v1/admin/reshard HTTP/1.1\r\nHost: x\r\nContent-Length: 12\r\n\r\n{"shards":4}`,
    );
    await eventually(() => api.kv.held?.length === 1);
    await turns(5);
    expect(api.admin.calls).toEqual([]);
    api.kv.held.pop()!();
    expect(statusesIn(await socket.until((received) => received.includes('202 Accepted')))).toEqual([201, 202]);
    socket.socket.destroy();
  });

  it('stores a large pipelined body intact', async () => {
    await start();
    api.kv.held = [];
    const socket = await api.socket();
    const value = 'v'.repeat(VALUE_BYTES);
    socket.write(put('a', '1') + put('a', value) + put('b', value));
    for (let begun = 1; begun <= 3; begun++) {
      await eventually(() => api.kv.held?.length === 1);
      expect(api.kv.requests).toHaveLength(begun);
      api.kv.held.pop()!();
    }
    expect(statusesIn(await socket.until((received) => statusesIn(received).length === 3))).toEqual([201, 200, 201]);
    expect([...api.kv.records.values()].map((record) => record.value.toString() === value)).toEqual([true, true]);
    socket.socket.destroy();
  });

  it('stops reading while requests are queued', async () => {
    await start();
    api.kv.held = [];
    const socket = await api.socket();
    socket.write(get('/v1/kv/a').repeat(200_000));
    await eventually(() => api.kv.held?.length === 1);
    await turns(1_000);
    expect(api.connections[0]!.bytesRead).toBeLessThan(262_144);
    socket.socket.destroy();
  });

  it('ignores requests pipelined after Connection: close', async () => {
    await start();
    const socket = await api.socket();
    socket.write(`GET /livez HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n${put('a', '1')}`);
    expect(statusesIn(await socket.untilClosed())).toEqual([200]);
    expect(api.kv.requests).toEqual([]);
  });

  it('keeps the connection after rejecting a small PUT', async () => {
    await start();
    const socket = await api.socket();
    socket.write(
      'PUT /v1/kv/%zz HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\n\r\nabcGET /livez HTTP/1.1\r\nHost: x\r\n\r\n',
    );
    const text = await socket.until((received) => received.includes('"ok"'));
    expect([...text.matchAll(/HTTP\/1\.1 (\d{3})/g)].map((match) => match[1])).toEqual(['400', '200']);
    socket.socket.destroy();
  });

  it.each([
    ['garbage', 'hello\r\n\r\n', 400],
    ['a TLS handshake', '\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03', 400],
    ['a bad Content-Length', 'PUT /v1/kv/a HTTP/1.1\r\nHost: x\r\nContent-Length: -1\r\n\r\n', 400],
    [
      'two framings',
      'PUT /v1/kv/a HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n',
      400,
    ],
    ['a bad chunk', 'PUT /v1/kv/a HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n', 400],
    ['no Host', 'GET /v1/kv/a HTTP/1.1\r\n\r\n', 400],
    ['headers too large', `GET /livez HTTP/1.1\r\nHost: x\r\nX-Big: ${'b'.repeat(40_000)}\r\n\r\n`, 431],
  ])('returns an error and closes on %s', async (_, bytes, status) => {
    await start();
    const socket = await api.socket();
    socket.write(bytes);
    const reply = parseRaw(await socket.untilClosed());
    expect(reply.status).toBe(status);
    expect(reply.head).toContain('Content-Type: application/problem+json');
    expect(reply.head).toContain('X-Quorate-Epoch: 7');
    expect(JSON.parse(reply.body)).toMatchObject({ status, code: 'invalid_argument' });
  });

  it('returns 400 for a transfer coding other than chunked', async () => {
    await start();
    const socket = await api.socket();
    const head = 'PUT /v1/kv/a HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: gzip, chunked\r\n\r\n';
    socket.write(`${head}${chunk(3)}0\r\n\r\n`);
    const reply = parseRaw(await socket.untilClosed());
    expect(reply.status).toBe(400);
    expect(reply.body).toContain('"code":"invalid_argument"');
    expect(api.kv.requests).toEqual([]);
  });

  it('keeps all of 4,000 headers', async () => {
    await start();
    const socket = await api.socket();
    const many = 'a:b\r\n'.repeat(4_000);
    socket.write(`PUT /v1/kv/a HTTP/1.1\r\nHost: x\r\n${many}If-None-Match: *\r\nContent-Length: 3\r\n\r\nabc`);
    expect(statusesIn(await socket.until((received) => received.includes('"revision"')))).toEqual([201]);
    expect(api.kv.requests[0]!.request).toMatchObject({ condition: { kind: 'absent' }, value: Buffer.from('abc') });
    socket.socket.destroy();
  });

  it('rejects CONNECT after the earlier responses, then closes', async () => {
    await start();
    api.kv.held = [];
    const socket = await api.socket();
    socket.write(`${get('/v1/kv/a')}${put('a', '1')}CONNECT x:80 HTTP/1.1\r\nHost: x\r\n\r\n`);
    for (let begun = 1; begun <= 2; begun++) {
      await eventually(() => api.kv.held?.length === 1);
      api.kv.held.pop()!();
    }
    const text = await socket.untilClosed();
    expect(statusesIn(text)).toEqual([404, 201, 405]);
    const reply = parseRaw(text.slice(text.lastIndexOf('HTTP/1.1')));
    expect(reply.head).toContain('Allow: GET, HEAD, PUT, POST, DELETE');
    expect(reply.head).toContain('X-Quorate-Epoch: 7');
    expect(JSON.parse(reply.body)).toMatchObject({ status: 405, code: 'method_not_allowed' });
  });

  it('responds to a client that has half-closed', async () => {
    await start();
    api.kv.held = [];
    const socket = await api.socket();
    socket.socket.end(put('a', '1') + get('/v1/kv/a'));
    for (let begun = 1; begun <= 2; begun++) {
      await eventually(() => api.kv.held?.length === 1);
      await turns(20);
      api.kv.held.pop()!();
    }
    expect(statusesIn(await socket.untilClosed())).toEqual([201, 200]);
  });

  it('rejects a malformed message after the earlier responses', async () => {
    await start();
    api.kv.held = [];
    const socket = await api.socket();
    socket.write(`${get('/v1/kv/a')}${put('a', '1')}garbage garbage\r\n\r\n`);
    for (let begun = 1; begun <= 2; begun++) {
      await eventually(() => api.kv.held?.length === 1);
      api.kv.held.pop()!();
    }
    expect(statusesIn(await socket.untilClosed())).toEqual([404, 201, 400]);
  });

  it('does not time out a request that is queued behind others', async () => {
    api = new ApiFixture();
    Object.assign(api.api.server, { headersTimeout: 50, connectionsCheckingInterval: 10 });
    await api.start();
    api.kv.held = [];
    const socket = await api.socket();
    socket.write(`${get('/v1/kv/a')}${put('a', '1')}GET /livez HTTP/1.1\r\nHo`);
    // A later connection times out, so the check has run since.
    const later = await api.socket();
    later.write('GET /livez HTTP/1.1\r\nHo');
    expect(statusesIn(await later.untilClosed())).toEqual([408]);
    socket.write('st: x\r\n\r\n');
    for (let begun = 1; begun <= 2; begun++) {
      await eventually(() => api.kv.held?.length === 1);
      api.kv.held.pop()!();
    }
    expect(statusesIn(await socket.until((received) => received.includes('"ok"')))).toEqual([404, 201, 200]);
    socket.socket.destroy();
  });

  it('does not send 408 on an unused connection', async () => {
    api = new ApiFixture();
    Object.assign(api.api.server, { headersTimeout: 50, connectionsCheckingInterval: 10 });
    await api.start();
    const socket = await api.socket();
    await once(api.api.server, 'clientError');
    await turns(20);
    expect(socket.received).toBe('');
    socket.write(put('a', '1'));
    expect(statusesIn(await socket.until((received) => received.includes('"revision"')))).toEqual([201]);
    // A partly sent request still times out.
    socket.write('GET /livez HTTP/1.1\r\nHo');
    expect(statusesIn(await socket.untilClosed())).toEqual([201, 408]);
  });

  it('parses a request only after the previous response, wherever the input is split', { tags: 'slow' }, async () => {
    await start();
    const chunked = `PUT /v1/kv/b HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n4\r\n\r\n\r\n\r\n0\r\nA: b\r\n\r\n`;
    const input = `\r\n${put('a', '\r\n\r\n\r')}${get('/v1/kv/a')}${chunked}\r\n${get('/v1/kv/b')}`;
    for (let at = 1; at < input.length; at++) {
      api.kv.records.clear();
      const socket = await api.socket();
      await sendPart(socket, input.slice(0, at));
      socket.socket.end(input.slice(at));
      expect(statusesIn(await socket.untilClosed()), `split at ${at}`).toEqual([201, 200, 201, 200]);
    }
  });

  it('holds no more input however many pipelined requests it has served', async () => {
    await start();
    const socket = await api.socket();
    const request = get('/v1/kv/a');
    socket.write(request.repeat(200_000));
    await eventually(() => api.kv.requests.length >= 200);
    expect(api.connections[0]!.bytesRead - api.kv.requests.length * request.length).toBeLessThan(262_144);
    socket.socket.destroy();
  });

  it('closes a connection that sends only empty lines', async () => {
    await start();
    const socket = await api.socket();
    socket.write('\r\n'.repeat(40_000));
    expect(await socket.untilClosed()).toBe('');
  });
});

describe('close', () => {
  it('finishes requests in flight, closes idle connections and refuses new ones', { tags: 'slow' }, async () => {
    await start();
    const idle = await api.socket();
    idle.write('GET /livez HTTP/1.1\r\nHost: x\r\n\r\n');
    await idle.until((text) => text.includes('"ok"'));
    api.kv.held = [];
    const busy = await api.socket();
    busy.write('PUT /v1/kv/a HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\n1');
    await eventually(() => api.kv.held?.length === 1);
    const closed = api.api.close();
    await idle.untilClosed();
    for (const release of api.kv.held.splice(0)) release();
    const reply = parseRaw(await busy.untilClosed());
    expect([reply.status, reply.head.includes('Connection: close')]).toEqual([201, true]);
    await closed;
    await expect(api.call('GET', '/livez')).rejects.toThrow(/ECONNREFUSED/);
  });

  it('does not wait for an unused connection', { tags: 'slow' }, async () => {
    await start();
    const unused = await api.socket();
    await eventually(() => api.connections.length === 1);
    // Waiting for the connection would outlast the test's timeout.
    const closed = api.api.close(3_600_000);
    expect(await unused.untilClosed()).toBe('');
    await closed;
  });

  it('serves a request that arrives just after closing starts', async () => {
    await start();
    const busy = await api.socket();
    busy.write(get('/livez'));
    await busy.until((text) => text.includes('"ok"'));
    const closed = api.api.close();
    await turns(5);
    busy.write(put('a', '1'));
    const received = await busy.untilClosed();
    expect(statusesIn(received)).toEqual([200, 201]);
    expect(received).toContain('Connection: close');
    await closed;
  });

  it('lets a slow reader receive its whole response', { tags: 'slow' }, async () => {
    const bytes = 32 * VALUE_BYTES;
    await start({ valueBytes: bytes });
    await api.call('PUT', '/v1/kv/a', { body: Buffer.alloc(bytes, 'v') });
    const slow = await api.socket();
    slow.socket.pause();
    slow.write(get('/v1/kv/a'));
    await eventually(() => (api.connections.at(-1)?.writableLength ?? 0) > 0);
    const closed = api.api.close();
    await turns(5);
    slow.socket.resume();
    expect(parseRaw(await slow.untilClosed()).body.length).toBe(bytes);
    await closed;
  });

  it('times out a client that never reads', { tags: 'slow' }, async () => {
    const bytes = 32 * VALUE_BYTES;
    await start({ valueBytes: bytes });
    await api.call('PUT', '/v1/kv/a', { body: Buffer.alloc(bytes, 'v') });
    const { server } = api.api;
    expect(server.timeout).toBeGreaterThan(60_000);
    server.timeout = 100;
    const stuck = await api.socket();
    stuck.socket.pause();
    stuck.write(get('/v1/kv/a'));
    await eventually(() => (api.connections.at(-1)?.writableLength ?? 0) > 0);
    await eventually(() => api.connections.at(-1)!.destroyed);
  });

  it('times out and closes a client that never reads and sent CONNECT', { tags: 'slow' }, async () => {
    const bytes = 32 * VALUE_BYTES;
    await start({ valueBytes: bytes });
    await api.call('PUT', '/v1/kv/a', { body: Buffer.alloc(bytes, 'v') });
    const stick = async (): Promise<Socket> => {
      const stuck = await api.socket();
      stuck.socket.pause();
      stuck.write(`${get('/v1/kv/a')}CONNECT x:80 HTTP/1.1\r\nHost: x\r\n\r\n`);
      const own = api.connections.at(-1)!;
      await eventually(() => own.writableLength > 0);
      return own;
    };
    api.api.server.timeout = 100;
    const first = await stick();
    await eventually(() => first.destroyed);
    api.api.server.timeout = 60_000;
    await stick();
    await api.api.close(10);
  });

  it('destroys connections after the grace period, and is idempotent', async () => {
    await start();
    api.kv.held = [];
    const stuck = await api.socket();
    stuck.write('GET /v1/kv/a HTTP/1.1\r\nHost: x\r\n\r\n');
    await eventually(() => api.kv.held?.length === 1);
    await api.api.close(10);
    expect(await stuck.untilClosed()).toBe('');
    await api.api.close();
  });
});

it('lets a wait for a lock outlast the socket timeout, and cancels it when the server closes', {
  tags: 'slow',
}, async () => {
  await start();
  let isWaiting = false;
  const acquire: KvService['leases']['acquire'] = async (_, { isCancelled }) => {
    isWaiting = true;
    await eventually(isCancelled!);
    return { ok: false, error: { code: 'outcome_unknown', detail: 'interrupted' } };
  };
  api.kv.leases = { ...api.kv.leases, acquire };
  const reply = api.call('POST', '/v1/locks/l?lease=1&wait=1h');
  await eventually(() => isWaiting);
  expect(api.connections.at(-1)!.timeout).toBe(0);
  await api.api.close();
  expect((await reply).status).toBe(504);
});

it('does not cancel a new request for a lock while the server closes', async () => {
  await start();
  const acquire: KvService['leases']['acquire'] = async (_, { isCancelled }) => {
    void api.api.close();
    return isCancelled!() ? { ok: false, error: { code: 'unavailable', detail: 'cancelled' } } : { ok: true, value: 1 };
  };
  api.kv.leases = { ...api.kv.leases, acquire };
  expect((await api.call('POST', '/v1/locks/l?lease=1')).status).toBe(200);
});
