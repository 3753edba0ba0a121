/** Tests which connections and requests an overloaded server gives up. */
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { eventually } from '../../../../support/eventually.ts';
import { ApiFixture, authByToken, parseRaw, type RawSocket } from '../api-fixture.ts';

const GET = 'GET /v1/kv/a HTTP/1.1\r\nHost: x\r\n\r\n';
let api: ApiFixture;

beforeEach(async () => {
  vi.useFakeTimers({ toFake: ['performance'] });
  api = await new ApiFixture().start();
  // Admits seven connections.
  api.gate.connections.setLimit(8);
});
afterEach(async () => {
  vi.useRealTimers();
  await api.stop();
});

/** Opens connections one by one, and waits until the server has read `text` from each. */
async function connect(count: number, text: string): Promise<RawSocket[]> {
  const sockets: RawSocket[] = [];
  while (sockets.length < count) {
    const at = api.connections.length;
    sockets.push(await api.socket());
    sockets.at(-1)!.write(text);
    while (api.connections[at]?.bytesRead !== text.length) await new Promise(setImmediate);
  }
  return sockets;
}

const status = async (path = '/v1/kv/a') => (await api.raw('GET', path)).status;
const destroyed = () => api.connections.map((socket) => socket.destroyed);

it.each(['', 'GET /v1/kv/a HT'])('displaces connections that sent only %j, and no others', async (text) => {
  await connect(1, GET);
  const [oldest] = await connect(20, text);
  expect(destroyed()).toEqual([false, ...Array(13).fill(true), ...Array(7).fill(false)]);
  expect(parseRaw(await oldest!.untilClosed()).status).toBe(429);
  expect(await status()).toBe(404);
});

it.each([
  ['an idle connection', GET, 1_000],
  ['a stalled upload', 'PUT /v1/kv/b HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\n1', 5_000],
])('replaces %s once it is old enough', async (_name, text, ageMs) => {
  await connect(7, text);
  vi.advanceTimersByTime(ageMs - 1);
  expect(await status()).toBe(429);
  vi.advanceTimersByTime(2);
  expect(await status()).toBe(404);
});

it('keeps busy connections, rejects further requests unexecuted, and still serves probes', async () => {
  api.kv.held = [];
  await connect(7, GET);
  vi.advanceTimersByTime(60_000);
  const [extra] = await connect(1, GET + GET);
  expect(await extra!.untilClosed()).toMatch(/^HTTP\/1.1 429 .*Retry-After: 1.*ulimit -n/s);
  expect(await status('/livez')).toBe(200);
  expect(api.kv.requests).toHaveLength(7);
  expect(destroyed().slice(0, 7)).not.toContain(true);
});

it('replaces a connection whose client left during a long request', async () => {
  api.kv.held = [];
  const [first] = await connect(7, GET);
  api.kv.held = null;
  first!.socket.destroy();
  await eventually(() => api.connections[0]!.readableEnded);
  vi.advanceTimersByTime(2_000);
  expect(await status()).toBe(404);
});

it('has capacity for a new client after the limit is lowered on busy connections', async () => {
  api.gate.connections.setLimit(16);
  api.kv.held = [];
  await connect(10, GET);
  api.kv.held = null;
  api.gate.connections.setLimit(8);
  expect(await status()).toBe(404);
});

it('closes idle connections before busy ones when the limit is lowered', async () => {
  api.kv.held = [];
  await connect(2, GET);
  api.kv.held = null;
  await connect(2, GET);
  vi.advanceTimersByTime(2_000);
  api.gate.connections.setLimit(3);
  expect(destroyed()).toEqual([false, false, true, true]);
  api.gate.connections.setLimit(2);
  expect(api.gate.connections.open).toBe(1);
});

it('takes a connection from the client that has the most, and never from a smaller one', async () => {
  api.auth = authByToken();
  const from = (token: string) => `GET /v1/kv/a HTTP/1.1\r\nHost: x\r\nAuthorization: ${token}\r\n\r\n`;
  await connect(1, from('small'));
  api.kv.held = [];
  await connect(6, from('large'));
  api.kv.held = null;
  vi.advanceTimersByTime(2_000);
  const statusOf = async (token: string) =>
    (await api.call('GET', '/v1/kv/a', { headers: { Authorization: token } })).status;
  expect(await statusOf('large')).toBe(429);
  expect(await statusOf('small')).toBe(404);
  expect(destroyed().slice(0, 7)).toEqual([false, true, false, false, false, false, false]);
});

it('makes room for an admin request among clients that have one connection each', async () => {
  api.auth = authByToken();
  api.kv.held = [];
  for (let i = 0; i < 7; i++) await connect(1, `GET /v1/kv/a HTTP/1.1\r\nHost: x\r\nAuthorization: t${i}\r\n\r\n`);
  const headers = { Authorization: 'admin' };
  expect((await api.call('GET', '/v1/kv/a', { headers })).status).toBe(429);
  expect((await api.call('GET', '/v1/admin/tokens', { headers })).status).toBe(200);
});
