/** The HTTP client of `quorate bench`, against scripted servers. */
import { once } from 'node:events';
import { createServer, type RequestListener } from 'node:http';
import { createSecureServer } from 'node:http2';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import { expect, it, onTestFinished } from 'vitest';
import { HttpPool } from '../../../../src/kv/tools/bench/http-pool.ts';
import { credentialsOf, newAuthority } from '../../../support/certificates.ts';

const GET = { method: 'GET', path: '/v1/kv/a' } as const;

async function serve(listener: RequestListener): Promise<string> {
  const server = createServer(listener).listen(0, '127.0.0.1');
  onTestFinished(() => void server.close().closeAllConnections());
  await once(server, 'listening');
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

function poolOf(endpoints: string[], timeoutMs = 60_000, token?: () => string, ca?: string) {
  const unreachable: string[] = [];
  const pool = new HttpPool({
    endpoints,
    token,
    ca,
    clusterId: null,
    concurrency: 4,
    timeoutMs,
    onUnreachable: (url) => unreachable.push(url),
  });
  onTestFinished(() => pool.close());
  return { pool, unreachable };
}

it('reads large, chunked and final responses to their end', async () => {
  const responses: RequestListener[] = [
    (_, response) => response.end('a'.repeat(1_000_000)),
    (_, response) => response.write('b'.repeat(1_000_000), () => response.end()),
    (_, response) => response.setHeader('Connection', 'close').end('c'),
    (_, response) => response.end('d'),
  ];
  const { pool } = poolOf([await serve((request, response) => responses.shift()!(request, response))]);
  for (const part of ['aaaa', 'bbbb', 'c', 'd']) expect(await pool.send(GET)).toContain(part);
});

it.each<[string, RequestListener]>([
  ['status 503: no leader', (_, response) => response.writeHead(503).end('{"detail":"no leader"}')],
  ['the connection was closed', (request) => request.socket.end()],
])('fails with "%s" instead of retrying', async (message, listener) => {
  let requests = 0;
  const { pool } = poolOf([await serve((request, response) => ++requests && listener(request, response))]);
  await expect(pool.send(GET)).rejects.toThrow(message);
  expect(requests).toBe(1);
});

it('continues with a new token, and fails if there is none', async () => {
  let [valid, token] = ['old', 'old'];
  const url = await serve(({ headers }, response) => {
    response.statusCode = headers.authorization === `Bearer ${valid}` ? 200 : 401;
    response.end('ok');
  });
  const { pool } = poolOf([url], 60_000, () => token);
  [valid, token] = ['new', 'new'];
  expect(await pool.send(GET)).toBe('ok');
  valid = 'another';
  await expect(pool.send(GET)).rejects.toThrow('status 401');
});

it("sends the body and headers below the endpoint's path, and omits a missing token and cluster ID", async () => {
  const url = await serve(async (request, response) =>
    response.end(JSON.stringify([request.url, request.headers, await text(request)])),
  );
  const { pool } = poolOf([`${url}/proxy/`]);
  const reply = await pool.send({ method: 'PUT', path: '/v1/kv/a', headers: { 'if-match': '*' }, body: 'value' });
  expect(JSON.parse(reply)).toEqual([
    '/proxy/v1/kv/a?timeout=60000ms',
    { host: new URL(url).host, connection: 'keep-alive', 'if-match': '*', 'content-length': '5' },
    'value',
  ]);
});

it('fails at the timeout', async () => {
  await expect(poolOf([await serve(() => undefined)], 20).pool.send(GET)).rejects.toThrow('no response within');
});

it('skips an endpoint that accepts no connection, and reports it once', async () => {
  const { pool, unreachable } = poolOf(['http://127.0.0.1:1', await serve((_, response) => response.end('ok'))]);
  expect(await Promise.all([1, 2, 3, 4].map(() => pool.send(GET)))).toEqual(Array(4).fill('ok'));
  expect(unreachable).toEqual(['http://127.0.0.1:1']);
});

it('sends a hung endpoint no more than its share of the requests', async () => {
  const { pool } = poolOf([await serve(() => undefined), await serve((_, response) => response.end('ok'))]);
  // Four callers send 20 requests. The two that are not stuck send all the others.
  let [sent, answered] = [0, 0];
  const call = async () => {
    for (; sent++ < 20; answered++) await pool.send(GET);
  };
  for (let i = 0; i < 4; i++) call().catch(() => undefined);
  await expect.poll(() => answered, { timeout: 10_000 }).toBe(18);
});

it('uses HTTP/1.1 with a proxy that prefers HTTP/2', async () => {
  const { ca, cert, key } = await credentialsOf(await newAuthority(), 'n1');
  const server = createSecureServer({ cert, key, allowHTTP1: true }, (request, response) =>
    response.end(request.httpVersion),
  ).listen(0, '127.0.0.1');
  onTestFinished(() => void server.close());
  await once(server, 'listening');
  const { pool } = poolOf([`https://127.0.0.1:${(server.address() as AddressInfo).port}`], 60_000, undefined, ca);
  expect(await pool.send(GET)).toBe('1.1');
});
