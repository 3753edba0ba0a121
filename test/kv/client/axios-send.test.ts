/** The axios transport against real sockets, especially when it reports `NotSent`. */

import { type ChildProcess, spawn } from 'node:child_process';
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http';
import { type AddressInfo, connect, type Socket } from 'node:net';
import { createServer as createTlsServer } from 'node:tls';
import { gzipSync } from 'node:zlib';
import { afterEach, expect, test } from 'vitest';
import { createAxiosSend, NotSent } from '../../../src/kv/client/index.ts';
import { credentialsOf, newAuthority } from '../../support/certificates.ts';

let server: Server | undefined;
const { send, close } = createAxiosSend();

afterEach(() => {
  close();
  server?.closeAllConnections();
  server?.close();
});

async function serve(handle: (request: IncomingMessage, response: ServerResponse) => void): Promise<string> {
  const listening = createServer(handle);
  server = listening;
  await new Promise<void>((resolve) => listening.listen(0, '127.0.0.1', resolve));
  return `http://127.0.0.1:${(listening.address() as AddressInfo).port}`;
}

test('passes requests and responses through unchanged', async () => {
  const base = await serve((request, response) => {
    const chunks: Buffer[] = [];
    request.on('data', (chunk: Buffer) => chunks.push(chunk));
    request.on('end', () => {
      response.writeHead(418, { 'X-Seen': `${request.method} ${request.url} ${request.headers['content-type']}` });
      response.end(Buffer.concat([Buffer.from([0xff, 0x00]), ...chunks]));
    });
  });
  const body = Buffer.from([0, 1, 0xfe]);
  const url = `${base}/v1/kv/a%20%FF+b?enc=b64url`;
  const reply = await send({ method: 'PUT', url, headers: { 'Content-Type': 'x/y' }, body, timeoutMs: 5_000 });
  expect(reply.status).toBe(418);
  expect(reply.headers['x-seen']).toBe('PUT /v1/kv/a%20%FF+b?enc=b64url x/y');
  expect(reply.body).toEqual(Buffer.from([0xff, 0, 0, 1, 0xfe]));
});

test('decompresses what a proxy has compressed', async () => {
  const url = await serve((_, response) => response.writeHead(200, { 'Content-Encoding': 'gzip' }).end(gzipSync('v')));
  expect(String((await send({ method: 'GET', url, headers: {}, timeoutMs: 5_000 })).body)).toBe('v');
});

test.each([
  ['a body', 200, false],
  ['the error body of a watch', 503, true],
])('stops reading %s that has no end', { tags: 'slow' }, async (_, status, stream) => {
  const chunk = Buffer.alloc(1024 * 1024);
  const url = await serve((_, response) => {
    response.writeHead(status).on('drain', () => response.write(chunk));
    response.write(chunk);
  });
  await expect(send({ method: 'GET', url, headers: {}, timeoutMs: 10_000, stream })).rejects.toThrow('exceeded');
});

test('does not follow redirects', async () => {
  const base = await serve((_, response) => {
    response.writeHead(302, { Location: '/elsewhere' }).end('moved');
  });
  const reply = await send({ method: 'GET', url: base, headers: {}, timeoutMs: 5_000 });
  expect([reply.status, reply.body.toString()]).toEqual([302, 'moved']);
});

test('sends an empty body with its length', async () => {
  const base = await serve((request, response) => {
    response.end(String(request.headers['content-length']));
  });
  const request = { method: 'PUT', url: base, headers: {}, body: new Uint8Array(0), timeoutMs: 5_000 } as const;
  expect((await send(request)).body.toString()).toBe('0');
});

test('reuses connections', async () => {
  const ports = new Set<number | undefined>();
  const base = await serve((request, response) => {
    ports.add(request.socket.remotePort);
    response.end('x');
  });
  for (let i = 0; i < 5; i++) await send({ method: 'GET', url: base, headers: {}, timeoutMs: 5_000 });
  expect(ports.size).toBe(1);
});

test('reports NotSent for a refused connection, but not for a reset or timeout', { tags: 'slow' }, async () => {
  const base = await serve((request, response) => {
    if (request.url === '/break') response.socket?.destroy();
  });
  const failure = (url: string, timeoutMs: number) =>
    send({ method: 'GET', url, headers: {}, timeoutMs }).catch((error: unknown) => error);
  expect(await failure(`${base}/break`, 5_000)).toSatisfy(
    (error) => error instanceof Error && !(error instanceof NotSent),
  );
  const silent = await failure(`${base}/silent`, 500);
  expect(silent).toSatisfy((error) => error instanceof Error && !(error instanceof NotSent));
  expect(String(silent)).toContain('no response within 500 ms');
  const closed = server;
  closed?.closeAllConnections();
  await new Promise((resolve) => closed?.close(resolve));
  expect(await failure(base, 5_000)).toBeInstanceOf(NotSent);
});

// Linux also reports these codes for an established connection after retransmissions time out (tcp(7)).
test.each(['EHOSTUNREACH', 'ENETUNREACH', 'ECONNREFUSED'])(
  'does not report NotSent when an established connection fails with %s',
  async (code) => {
    const sockets: Socket[] = [];
    const opened = (message: unknown): void => void sockets.push((message as { socket: Socket }).socket);
    subscribe('net.client.socket', opened);
    let arrived = 0;
    const base = await serve(() => {
      arrived++;
      sockets.at(-1)?.destroy(Object.assign(new Error(`read ${code}`), { code, syscall: 'read' }));
    });
    const request = { method: 'PUT', url: base, headers: {}, body: Buffer.from('v'), timeoutMs: 5_000 } as const;
    const error = await send(request).catch((failure: unknown) => failure);
    unsubscribe('net.client.socket', opened);
    expect(arrived).toBe(1);
    expect(String(error)).toContain(code);
    expect(error).not.toBeInstanceOf(NotSent);
  },
);

// Connecting to this address fails immediately, as on a host without a network.
test.each(['http', 'https'])('reports NotSent without a route: %s', async (scheme) => {
  const url = `${scheme}://255.255.255.255:7001/v1/kv/a`;
  const request = { method: 'PUT', url, headers: {}, body: Buffer.from('v'), timeoutMs: 5_000 } as const;
  const error = await send(request).catch((failure: unknown) => failure);
  expect(String(error)).toContain('ENETUNREACH');
  expect(error).toBeInstanceOf(NotSent);
});

test('reports NotSent when the TLS handshake fails', async () => {
  const base = (await serve((_, response) => void response.end())).replace('http:', 'https:');
  const request = { method: 'PUT', url: base, headers: {}, body: Buffer.from('v'), timeoutMs: 5_000 } as const;
  expect(await send(request).catch((error: unknown) => error)).toBeInstanceOf(NotSent);
});

test.each(['TLSv1.2', 'TLSv1.3'] as const)(
  'reports NotSent for an untrusted certificate: %s',
  { tags: 'slow' },
  async (maxVersion) => {
    let bytes = 0;
    const foreign = createTlsServer({ ...(await credentialsOf(await newAuthority(), 'n1')), maxVersion }, (socket) =>
      socket.on('data', (data) => (bytes += data.length)).on('error', () => undefined),
    );
    await new Promise<void>((resolve) => foreign.listen(0, '127.0.0.1', resolve));
    const url = `https://127.0.0.1:${(foreign.address() as AddressInfo).port}/v1/kv/a`;
    const request = { method: 'PUT', url, headers: {}, body: Buffer.alloc(100_000), timeoutMs: 5_000 } as const;
    const error = await send(request).catch((failure: unknown) => failure);
    await new Promise((resolve) => foreign.close(resolve));
    expect(String(error)).toContain('self-signed certificate');
    expect(bytes).toBe(0);
    expect(error).toBeInstanceOf(NotSent);
  },
);

test('reports NotSent after a timeout in the connection queue', { tags: 'slow' }, async () => {
  const open: ServerResponse[] = [];
  const urls = new Set<string | undefined>();
  let full = (): void => undefined;
  const taken = new Promise<void>((resolve) => {
    full = resolve;
  });
  const base = await serve((request, response) => {
    urls.add(request.url);
    if (open.push(response) === 256) full();
  });
  const put = (path: string, times: { readonly timeoutMs: number; readonly connectMs?: number }) =>
    send({ method: 'PUT', url: base + path, headers: {}, body: Buffer.from('v'), ...times });
  const busy = Array.from({ length: 256 }, () => put('/busy', { timeoutMs: 60_000 }));
  await taken;
  const queued = await Promise.all(
    // connectMs also limits time in the queue.
    [{ timeoutMs: 100 }, { timeoutMs: 60_000, connectMs: 100 }].map((times) =>
      put('/queued', times).catch((error: unknown) => error),
    ),
  );
  for (const response of open) response.end();
  await Promise.all(busy);
  for (const error of queued) {
    expect(error).toBeInstanceOf(NotSent);
    expect(String(error)).toContain('no connection within 100 ms');
  }
  expect([...urls]).toEqual(['/busy']);
});

/** Imitates a powered-off host: the listener never accepts, so connects hang once its backlog is full. */
const NEVER_ACCEPTS = `require('node:net').createServer()
.listen({ port: 0, host: '127.0.0.1', backlog: 1 }, function () {
  require('node:fs').writeSync(1, String(this.address().port));
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0);
})`;

test('reports NotSent after a connect timeout', { tags: 'slow' }, async () => {
  const listener: ChildProcess = spawn(process.execPath, ['-e', NEVER_ACCEPTS], {
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  const port = await new Promise<number>((resolve) => listener.stdout?.once('data', (text) => resolve(Number(text))));
  const fillers = Array.from({ length: 8 }, () => connect(port, '127.0.0.1').on('error', () => undefined));
  await new Promise((resolve) => setTimeout(resolve, 200));
  const request = { method: 'PUT', url: `http://127.0.0.1:${port}/`, headers: {}, body: Buffer.from('v') } as const;
  const failure = (times: { readonly timeoutMs: number; readonly connectMs?: number }) =>
    send({ ...request, ...times }).catch((error: unknown) => error);
  const [late, early] = await Promise.all([
    failure({ timeoutMs: 300 }),
    failure({ timeoutMs: 60_000, connectMs: 200 }),
  ]);
  for (const filler of fillers) filler.destroy();
  listener.kill('SIGKILL');
  expect(late).toBeInstanceOf(NotSent);
  expect(String(late)).toContain('no connection within 300 ms');
  expect(early).toBeInstanceOf(NotSent);
  expect(String(early)).toContain('no connection within 200 ms');
});
