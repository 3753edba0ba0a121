/** Pooled connections that a NAT has forgotten, so that they silently drop everything. */
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo, Socket } from 'node:net';
import { expect, onTestFinished, test, vi } from 'vitest';
import { createAxiosSend } from '../../../src/kv/client/index.ts';

async function warmPool(longPoll = false) {
  const sockets: Socket[] = [];
  const forgotten = new Set<Socket>();
  const server = createServer((request, response) => void (forgotten.has(request.socket) || response.end()));
  server.keepAliveTimeout = 0;
  server.on('connection', (socket) => sockets.push(socket));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const { send, close } = createAxiosSend();
  onTestFinished(() => {
    vi.useRealTimers();
    close();
    server.close().closeAllConnections();
  });
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const get = (timeoutMs = 2_000, signal?: AbortSignal) =>
    send({ method: 'GET', url, headers: {}, timeoutMs, longPoll, signal });
  await Promise.all(Array.from({ length: 5 }, () => get()));
  const forget = (): void => {
    for (const socket of sockets) forgotten.add(socket);
  };
  return { get, forget, sockets };
}

test.each([
  ['a freeze', 20_000, false],
  ['a freeze, for a long poll', 20_000, true],
  ['the clock was set back', -3_600_000, false],
])('uses a new connection after %s', async (_, jumpMs, longPoll) => {
  const { get, forget } = await warmPool(longPoll);
  forget();
  vi.setSystemTime(Date.now() + jumpMs);
  expect((await get()).status).toBe(200);
});

test('keeps connections between the renewals of a lease', async () => {
  const { get, sockets } = await warmPool();
  vi.setSystemTime(Date.now() + 5_000);
  await get();
  expect(sockets).toHaveLength(5);
});

test.each(['timeout', 'signal'])('gives up all idle connections after one %s', { tags: 'slow' }, async (ending) => {
  const { get, forget } = await warmPool();
  forget();
  await expect(ending === 'timeout' ? get(150) : get(2_000, AbortSignal.timeout(150))).rejects.toThrow('no response');
  expect((await get()).status).toBe(200);
});
