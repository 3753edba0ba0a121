/** Tests how a pending request learns that its client has gone, on real sockets. */

import { once } from 'node:events';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import type { RequestContext } from '../../../../../src/kv/api/index.ts';
import { fail, ok } from '../../../../../src/kv/api/result.ts';
import { HALF_CLOSE_GRACE_MS } from '../../../../../src/kv/server/http/server/connection.ts';
import { ApiFixture } from '../api-fixture.ts';

let api: ApiFixture;
beforeEach(async () => {
  api = await new ApiFixture().start();
  api.kv.held = [];
});
afterEach(() => {
  vi.useRealTimers();
  return api.stop();
});

const get = (path: string): string => `GET ${path} HTTP/1.1\r\nHost: x\r\n\r\n`;
const isCancelled = (): boolean | undefined => api.kv.requests[0]?.context.isCancelled?.();
const eventually = (holds: () => unknown) => vi.waitUntil(holds, { timeout: 4_000, interval: 10 });

it.each([
  ['closes', 1, 'destroy'],
  ['resets', 1, 'resetAndDestroy'],
  ['closes behind pipelined requests', 3, 'destroy'],
] as const)('cancels a request whose client %s', async (_, requests, close) => {
  const { socket } = await api.socket();
  for (let i = 0; i < requests; i++) {
    socket.write(get('/v1/kv/a'));
    await eventually(() => api.connections[0]?.bytesRead === socket.bytesWritten);
  }
  await eventually(() => isCancelled() === false);
  socket[close]();
  await eventually(isCancelled);
});

/** Sends three requests and half-closes, with timers stopped. */
async function halfClose() {
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
  const [client] = await Promise.all([api.socket(), once(api.api.server, 'connection')]);
  client.socket.end(get('/v1/kv/a').repeat(3));
  while (!api.connections[0]!.readableEnded || api.kv.held!.length === 0) await new Promise(setImmediate);
  return client;
}

it('gives each request of a half-closed client a grace period, and starts none after a cancelled one', async () => {
  const client = await halfClose();
  for (const [i, tookMs] of [HALF_CLOSE_GRACE_MS - 1, HALF_CLOSE_GRACE_MS].entries()) {
    while (api.kv.held!.length === 0) await new Promise(setImmediate);
    vi.advanceTimersByTime(tookMs);
    expect(api.kv.requests[i]!.context.isCancelled!()).toBe(i === 1);
    api.kv.held!.pop()!();
  }
  expect((await client.untilClosed()).match(/404 Not Found/g)).toHaveLength(2);
  expect(api.kv.requests).toHaveLength(2);
});

it('lets a half-closed client read large responses for longer than the grace period', async () => {
  const value = Buffer.alloc(1_048_576, 'v');
  api.kv.scripted = { kind: 'found', value, contentType: '', revision: 1, version: 1, expiresInMs: null, shard: 's1' };
  const client = await halfClose();
  api.kv.held!.pop()!();
  api.kv.held = null;
  vi.advanceTimersByTime(2 * HALF_CLOSE_GRACE_MS);
  expect((await client.untilClosed()).match(/vv+/g)!.map(({ length }) => length)).toEqual(Array(3).fill(value.length));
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

describe('behind so much pipelined input that the socket is paused', () => {
  async function pipeline(first: string) {
    const { socket } = await api.socket();
    socket.write(`${first}PUT /v1/kv/b HTTP/1.1\r\nHost: x\r\nContent-Length: 200000\r\n\r\n${'v'.repeat(200_000)}`);
    await eventually(() => api.connections[0]?.isPaused());
    return socket;
  }

  it('ends the lock wait of a client that closes, and drops its pipeline', async () => {
    let wasCancelled = false;
    const wait = async (...args: unknown[]) => {
      await eventually((args.at(-1) as RequestContext).isCancelled!);
      wasCancelled = true;
      return fail('unavailable', 'cancelled');
    };
    api.kv.leases = new Proxy(api.kv.leases, { get: () => wait });
    (await pipeline(`POST /v1/locks/x?lease=${'a'.repeat(32)}&wait=1h HTTP/1.1\r\nHost: x\r\n\r\n`)).destroy();
    await eventually(() => wasCancelled && api.connections[0]!.destroyed);
    expect(api.kv.requests).toEqual([]);
  });

  it('ends a stream', async () => {
    const close = vi.fn();
    Object.assign(api.kv, { watch: async () => ok({ next: () => new Promise(() => {}), close }) });
    await pipeline(get('/v1/watch'));
    await eventually(() => close.mock.calls.length > 0);
  });

  it('cancels an ordinary request only if its client resets', async () => {
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
    const socket = await pipeline(get('/v1/kv/a'));
    vi.advanceTimersByTime(2 * HALF_CLOSE_GRACE_MS);
    expect(isCancelled()).toBe(false);
    socket.resetAndDestroy();
    await eventually(isCancelled);
  });
});
