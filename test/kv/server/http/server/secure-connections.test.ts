/** The API under TLS and tokens: the limits on anonymous connections, and the errors that the client reports. */
import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import { text } from 'node:stream/consumers';
import { connect as connectTls } from 'node:tls';
import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { MAX_JSON_BODY_BYTES } from '../../../../../src/kv/api/limits/cluster-limits.ts';
import { fail } from '../../../../../src/kv/api/result.ts';
import { QuorateClient, type QuorateClientOptions } from '../../../../../src/kv/client/index.ts';
import { ANONYMOUS_LIMITS } from '../../../../../src/kv/server/admission/anonymous-connections.ts';
import { credentialsOf, newAuthority } from '../../../../support/certificates.ts';
import { eventually } from '../../../../support/eventually.ts';
import { TRUSTED_CALLER } from '../../../../support/http-exchange.ts';
import { ApiFixture } from '../api-fixture.ts';

const { ca, ...certificate } = await credentialsOf(await newAuthority(), 'n1');
const TOKEN = 'Authorization: Bearer good\r\n';
const get = (headers = ''): string => `GET /v1/kv/k HTTP/1.1\r\nHost: kv\r\n${headers}\r\n`;

let api: ApiFixture;
beforeEach(async () => {
  api = await new ApiFixture({ secure: true }, { certificate }).start();
  const callers = new Map([
    ['Bearer good', TRUSTED_CALLER],
    ['Bearer weak', { ...TRUSTED_CALLER, check: () => fail('permission_denied', 'no grant') }],
  ]);
  const stranger = { ...TRUSTED_CALLER, principal: null, check: () => fail('unauthenticated', 'no token') };
  const identify = (header = '') => callers.get(header) ?? stranger;
  api.auth = { authenticate: identify, identify };
});
afterEach(() => {
  vi.useRealTimers();
  return api.stop();
});

/** Resolves once the server has seen the connection. */
async function open(tls: boolean): Promise<Socket> {
  const address = { host: '127.0.0.1', port: api.port };
  const socket = (tls ? connectTls({ ...address, ca }) : connect(address)).on('error', () => {});
  onTestFinished(() => void socket.destroy());
  await once(api.api.server, tls ? 'secureConnection' : 'connection');
  return socket;
}

async function statusOf(socket: Socket, request: string): Promise<number> {
  socket.write(request);
  return Number(String(await once(socket, 'data')).split(' ')[1]);
}

const closed = (): boolean[] => api.connections.map(({ destroyed }) => destroyed);

describe('anonymous connections', () => {
  it('are closed after a time, wherever they stall', async () => {
    vi.useFakeTimers({ toFake: ['setTimeout'] });
    await open(false);
    (await open(false)).write(Buffer.from([22, 3, 1, 60, 0]));
    (await open(true)).write('GET /');
    expect(await statusOf(await open(true), get(TOKEN))).toBe(404);
    vi.advanceTimersByTime(ANONYMOUS_LIMITS.ageMs - 100);
    expect(closed()).not.toContain(true);
    vi.advanceTimersByTime(200);
    expect(closed()).toEqual([true, true, true, false]);
  });

  it('are closed after too many bytes', { tags: 'slow' }, async () => {
    vi.useFakeTimers({ toFake: ['setTimeout'] });
    const socket = await open(true);
    socket.write(`PUT /v1/kv/k HTTP/1.1\r\nHost: kv\r\nContent-Length: ${2 * ANONYMOUS_LIMITS.bytes}\r\n\r\n`);
    socket.write(Buffer.alloc(ANONYMOUS_LIMITS.bytes));
    while (api.connections[0]!.bytesRead <= ANONYMOUS_LIMITS.bytes) await new Promise(setImmediate);
    vi.advanceTimersByTime(100);
    expect(closed()).toEqual([true]);
  });

  it('may send the largest batch before they read their 401', async () => {
    vi.useFakeTimers({ toFake: ['setTimeout'] });
    const socket = await open(true);
    socket.write(`POST /v1/batch HTTP/1.1\r\nHost: kv\r\nContent-Length: ${MAX_JSON_BODY_BYTES}\r\n\r\n`);
    socket.write(Buffer.alloc(MAX_JSON_BODY_BYTES - 1));
    while (api.connections[0]!.bytesRead < MAX_JSON_BODY_BYTES) await new Promise(setImmediate);
    vi.advanceTimersByTime(100);
    expect(closed()).toEqual([false]);
    expect(await statusOf(socket, ' ')).toBe(401);
  });

  it.each([8, Number.POSITIVE_INFINITY])(
    'displace only each other, with a limit of %s in total',
    { tags: 'slow' },
    async (limit) => {
      vi.useFakeTimers({ toFake: ['setTimeout'] });
      api.gate.connections.setLimit(limit);
      const client = await open(true);
      await statusOf(client, get(TOKEN));
      for (let i = 0; i < Math.min(limit, ANONYMOUS_LIMITS.connections + 1); i++) await open(false);
      expect(closed().slice(0, 3)).toEqual([false, true, false]);
      expect([await statusOf(client, get(TOKEN)), await statusOf(await open(true), get(TOKEN))]).toEqual([404, 404]);
    },
  );

  it('get one response', async () => {
    const socket = await open(true);
    socket.write(get() + get());
    expect((await text(socket)).match(/HTTP\/1.1 \d+/g)).toEqual(['HTTP/1.1 401']);
  });
});

it('closes a connection that is reset as its handshake ends', async () => {
  // Otherwise a timeout would close the connection too.
  vi.useFakeTimers({ toFake: ['setTimeout'] });
  api.kv.held = [];
  const tcp = connect(api.port, '127.0.0.1').on('error', () => {});
  // The server's socket is not read before the client's last handshake message, its request and its reset have arrived.
  const socket = connectTls({ socket: tcp, host: '127.0.0.1', ca }).on('error', () => {});
  socket.once('secureConnect', () => socket.write(get(TOKEN), () => tcp.resetAndDestroy()));
  await eventually(() => closed().includes(true));
  expect(closed()).toEqual([true]);
});

it('delivers the last response although more requests were pipelined behind it', async () => {
  const value = Buffer.alloc(260_000, 'v');
  api.kv.scripted = { kind: 'found', value, contentType: '', revision: 1, version: 1, expiresInMs: null, shard: 's1' };
  const socket = await open(true);
  socket.pause().write(get(`${TOKEN}Connection: close\r\n`) + get(TOKEN).repeat(5_000));
  await eventually(() => api.connections[0]!.destroyed || api.connections[0]!.bytesRead > 250_000);
  expect(await text(socket)).toMatch(/\r\nv{260000}$/);
});

it('rejects a page of the same host that came without TLS', async () => {
  expect(await statusOf(await open(true), get(`${TOKEN}Origin: http://kv\r\n`))).toBe(403);
  expect(await statusOf(await open(true), get(`${TOKEN}Origin: https://kv\r\n`))).toBe(404);
});

describe('the client', () => {
  function clientWith(options: Partial<QuorateClientOptions>, base = 'https://127.0.0.1'): QuorateClient {
    const endpoints = [`${base}:${api.port}`];
    const client = new QuorateClient({ endpoints, ca, token: 'good\n', direct: false, ...options });
    onTestFinished(() => client.close());
    return client;
  }

  it.each([
    ['an untrusted CA', { ca: undefined }, undefined, /certificate is not trusted/],
    ['a name that the certificate lacks', {}, 'https://localhost', /does not match/],
    ['plain HTTP', {}, 'http://127.0.0.1', /requires TLS; use https/],
    ['a wrong token', { token: 'bad' }, undefined, /no token/],
    ['a missing grant', { token: 'weak' }, undefined, /no grant/],
  ])('reports %s without a retry', async (_, options, base, message) => {
    const expected = { name: 'QuorateError', retryable: false, detail: expect.stringMatching(message) };
    await expect(clientWith(options, base).put('k', Buffer.alloc(1_000_000))).rejects.toMatchObject(expected);
    expect(api.connections).toHaveLength(1);
    expect(api.recorded.length).toBeLessThan(2);
    await expect(clientWith(options, base).lock('l')).rejects.toMatchObject(expected);
  });

  it('reports a node without TLS, and avoids it if there is another', async () => {
    const plain = await new ApiFixture().start();
    onTestFinished(() => plain.stop());
    const endpoints = [plain, api].map(({ port }) => `https://127.0.0.1:${port}`);
    await expect(clientWith({ endpoints: endpoints.slice(0, 1) }).get('k')).rejects.toThrow('does not use TLS');
    const client = clientWith({ endpoints });
    expect([await client.get('k'), await client.get('k')]).toEqual([null, null]);
    expect(plain.connections).toHaveLength(2);
  });

  it('rejects a path as CA, and a malformed token without quoting it', () => {
    expect(() => clientWith({ ca: 'certs/ca.crt' })).toThrow('ca: must be the contents');
    expect(() => clientWith({ token: 'secret\nsecret' })).toThrow(/^token: (?!.*secret)/);
  });
});
