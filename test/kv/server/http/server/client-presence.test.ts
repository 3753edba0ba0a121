/** Tests how a pending request learns that its client has gone, on real sockets. */
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { ok } from '../../../../../src/kv/api/result.js';
import { ApiFixture, parseRaw } from '../api-fixture.js';

let api: ApiFixture;
beforeEach(async () => {
  api = await new ApiFixture().start();
  api.kv.held = [];
});
afterEach(() => api.stop());

const get = (path: string): string => `GET ${path} HTTP/1.1\r\nHost: x\r\n\r\n`;
const isCancelled = (): boolean | undefined => api.kv.requests[0]?.context.isCancelled?.();
const eventually = (holds: () => unknown) => vi.waitUntil(holds, { timeout: 4_000, interval: 10 });

it.each([
  ['closes', 1, 'destroy'],
  ['resets', 1, 'resetAndDestroy'],
  ['closes behind pipelined requests', 3, 'destroy'],
] as const)('cancels a request whose client %s', async (_, requests, close) => {
  const { socket } = await api.socket();
  socket.write(get('/v1/kv/a').repeat(requests));
  await eventually(() => isCancelled() === false);
  socket[close]();
  await eventually(isCancelled);
});

it('sends an intact response to a half-closed client that it has probed', async () => {
  const client = await api.socket();
  client.socket.end(get('/v1/kv/a') + get('/v1/kv/b'));
  await eventually(() => isCancelled() === false && client.received.length >= 2);
  expect(isCancelled()).toBe(false);
  api.kv.held!.pop()!();
  api.kv.held = null;
  const responses = (await client.untilClosed()).split(/(?<=})/).map(parseRaw);
  expect(responses.map(({ head }) => head.split('\r\n')[0])).toEqual(Array(2).fill('HTTP/1.1 404 Not Found'));
});

it('closes an idle stream whose client closes', async () => {
  const close = vi.fn();
  Object.assign(api.kv, { watch: async () => ok({ next: () => new Promise(() => {}), close }) });
  const client = await api.socket();
  client.write(get('/v1/watch'));
  await client.until((text) => text.endsWith('\r\n\r\n'));
  client.socket.destroy();
  await eventually(() => close.mock.calls.length > 0);
});
