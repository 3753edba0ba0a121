/** The listener on real sockets, in front of a fake store: hostile input, budgets and shutdown. */
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { ANONYMOUS, type Caller } from '../../../src/kv/api/auth/access.ts';
import type { Tracer } from '../../../src/kv/api/telemetry/tracing.ts';
import { encodeCommand, OK, RespClient } from '../../../src/kv/chaos/support/resp-client.ts';
import { systemClock } from '../../../src/kv/node/system-ports.ts';
import { createRedisApi } from '../../../src/kv/redis/redis-api.ts';
import { PoolReservation } from '../../../src/kv/server/admission/byte-pool.ts';
import { ClientGate } from '../../../src/kv/server/admission/client-gate.ts';
import { TRUSTED_CALLER } from '../../support/http-exchange.ts';
import { needsPosix } from '../../support/platform.ts';
import { FakeKv } from '../server/http/fake-services.ts';

const MIB = 1_048_576;
const CLIENT_ID = expect.any(Number);
const PONG = { '+': 'PONG' };
const error = (pattern: RegExp) => ({ '-': expect.stringMatching(pattern) });
const until = (condition: () => boolean) => vi.waitUntil(condition, { timeout: 20_000, interval: 5 });

/** Every token is valid and is its own client. The token `limited` may send two commands a second. */
async function start({ inflightBytes = 64 * MIB, tracer = undefined as Tracer | undefined, socketPath = '' } = {}) {
  const kv = new FakeKv();
  const gate = new ClientGate(inflightBytes, false);
  const recorded: string[] = [];
  const logged: string[] = [];
  const revocations = new Map<string, () => void>();
  const identify = (header: string | undefined): Caller => {
    const name = header?.replace('Bearer ', '');
    if (name === undefined) return { ...TRUSTED_CALLER, principal: null };
    const principal = { ...ANONYMOUS, name, limits: name === 'limited' ? { requests_per_second: 2 } : {} };
    const keepChecking: Caller['keepChecking'] = (_, onDenied) => {
      revocations.set(name, () => onDenied({ code: 'unauthenticated', detail: 'revoked' }));
      return () => {};
    };
    return { ...TRUSTED_CALLER, principal, keepChecking };
  };
  const log = (_fields: object, message: string): void => void logged.push(message);
  const api = createRedisApi({
    kv,
    gate,
    tracer,
    clock: systemClock,
    auth: { authenticate: identify, identify },
    certificate: undefined,
    log: { isLevelEnabled: () => false, debug: log, info: log, error: log },
    metrics: { recordRequest: (operation, status) => recorded.push(`${operation} ${status}`) },
    valueBytes: MIB,
    version: 'test',
  });
  await once(api.server.listen(socketPath ? { path: socketPath } : { port: 0, host: '127.0.0.1' }), 'listening');
  onTestFinished(() => api.close(0));
  const url = socketPath ? `unix:${socketPath}` : `redis://127.0.0.1:${(api.server.address() as AddressInfo).port}`;
  const connect = (token = 'app') => RespClient.connect(url, { token });
  return { kv, api, url, gate, pool: gate.clients.pools.data, connect, recorded, logged, revocations };
}

it('answers the commands before a malformed frame, then closes only that connection', async () => {
  const { connect } = await start();
  const [client, other] = [await connect(), await connect()];
  client.write(`${encodeCommand(['set', 'k', 'v'])}*1\r\n$x\r\n${encodeCommand(['set', 'k', 'late'])}`);
  expect([await client.next(), await client.next()]).toEqual([OK, error(/^ERR Protocol error/)]);
  await client.closed;
  expect(await other.call('get', 'k')).toBe('v');
});

it.each(['POST / HTTP/1.1\r\n', 'PUT /x HTTP/1.1\r\nHost: localhost\r\n'])(
  'runs nothing of an HTTP request that begins with %j',
  async (head) => {
    const { kv, connect } = await start();
    const client = await connect();
    client.write(`${head}Content-Type: text/plain\r\n\r\nset k v\r\n`);
    await client.closed;
    expect(kv.requests).toEqual([]);
  },
);

it('runs a command once if it follows others that were answered without waiting', { tags: 'slow' }, async () => {
  const { kv, connect } = await start();
  for (const count of [1, 63, 64, 1_000, 1_001, 2_500]) {
    const client = await connect();
    client.write(`${'multi\r\ndiscard\r\n'.repeat(count)}set k v\r\nclient id\r\nget k\r\n`);
    const replies = await Promise.all(Array.from({ length: 2 * count + 3 }, () => client.next()));
    expect(replies.slice(-3)).toEqual([OK, expect.any(Number), 'v']);
    expect(kv.requests.splice(0).map(({ request }) => request.kind)).toEqual(['put', 'get']);
  }
});

it('survives floods of commands without a token', { tags: 'slow' }, async () => {
  const { url, connect, logged } = await start({ inflightBytes: 4 * MIB });
  const clients = await Promise.all(Array.from({ length: 30 }, () => RespClient.connect(url)));
  const flood = Array.from({ length: 1_500 }, () => ['ping']);
  const replies = await Promise.all(clients.map((client) => client.pipeline(flood)));
  expect(new Set(replies.flat().map((reply) => JSON.stringify(reply))).size).toBe(1);
  expect([logged, await (await connect()).call('ping')]).toEqual([[], PONG]);
});

it('rejects an oversized value, and keeps the connection', async () => {
  const { connect } = await start();
  const client = await connect();
  expect(await client.call('set', 'k', 'v'.repeat(MIB + 1))).toEqual(error(/exceeds maximum allowed size \(1048576/));
  expect(await client.call('set', 'k', 'v'.repeat(13 * MIB))).toEqual(error(/^ERR command too large/));
  expect(await client.call('ping')).toEqual(PONG);
});

it('replies to a client that has closed its sending side', async () => {
  const client = await (await start()).connect();
  client.socket.end('set k v\r\nclient id\r\nget k\r\n');
  expect([await client.next(), await client.next(), await client.next()]).toEqual([OK, CLIENT_ID, 'v']);
  await client.closed;
});

it('takes a long pipeline from a client that reads only afterwards', { tags: 'slow' }, async () => {
  const client = await (await start()).connect();
  const [count, text] = [12_000, 'x'.repeat(1_000)];
  client.socket.pause();
  await new Promise((resolve) => client.socket.write(encodeCommand(['echo', text]).repeat(count), resolve));
  client.socket.resume();
  for (let i = 0; i < count; i++) if ((await client.next()) !== text) throw new Error(`reply ${i} is wrong`);
});

it('stops running the commands of clients that do not read, and serves others', { tags: 'slow' }, async (context) => {
  needsPosix(context, 'Unix sockets');
  // With TCP, the kernel may buffer 36 MiB for each client, and the server cannot tell that from a client that reads.
  const socketPath = join(tmpdir(), `quorate-${randomBytes(6).toString('hex')}.sock`);
  const { kv, pool, connect } = await start({ inflightBytes: 16 * MIB, socketPath });
  const other = await connect('other');
  await other.call('set', 'big', 'v'.repeat(MIB));
  const clients = await Promise.all([1, 2, 3, 4].map(() => connect('hostile')));
  for (const client of clients) client.socket.pause().write('get big\r\nclient id\r\n'.repeat(500));
  await until(() => pool.bytes > 6 * MIB);
  for (let i = 0; i < 10; i++) expect(await other.call('get', 'big')).toHaveLength(MIB);
  expect(kv.requests.length).toBeLessThan(100);
  expect(pool.bytes).toBeLessThanOrEqual(16 * MIB);
  for (const client of clients) client.close();
  await until(() => pool.bytes === 0);
});

it('bounds the memory of unfinished commands and blocks, and serves others', async () => {
  const { pool, connect } = await start({ inflightBytes: 16 * MIB });
  const clients = await Promise.all(Array.from({ length: 20 }, () => connect('hostile')));
  const set = encodeCommand(['set', 'k', 'v'.repeat(MIB)]);
  for (const [i, client] of clients.entries()) client.write(i % 2 === 0 ? set.slice(0, -9) : `multi\r\n${set}`);
  await until(() => pool.bytes > 5 * MIB);
  expect(await (await connect('other')).call('set', 'k', 'v'.repeat(MIB))).toEqual(OK);
  expect(pool.bytes).toBeLessThanOrEqual(16 * MIB);
  for (const client of clients) client.close();
  await until(() => pool.bytes === 0);
});

it('serves many large uploads in turn', async () => {
  const { pool, connect } = await start({ inflightBytes: 16 * MIB });
  const clients = await Promise.all(Array.from({ length: 12 }, () => connect()));
  const replies = await Promise.all(clients.map((client, i) => client.call('set', `k${i}`, 'v'.repeat(MIB))));
  expect(replies).toEqual(clients.map(() => OK));
  await until(() => pool.bytes === 0);
});

it('slows down more pipelines than fit in memory, without failing a command', { tags: 'slow' }, async () => {
  const { connect } = await start({ inflightBytes: 4 * MIB });
  const clients = await Promise.all(Array.from({ length: 20 }, () => connect()));
  const commands = Array.from({ length: 100 }, () => ['ping', 'x'.repeat(5_000)]);
  const replies = await Promise.all(clients.map((client) => client.pipeline(commands)));
  expect(replies.flat().filter((reply) => typeof reply !== 'string')).toEqual([]);
});

it("applies a role's rate limit to the commands on keys", async () => {
  const client = await (await start()).connect('limited');
  const replies = await client.pipeline([
    ['del', 'a'],
    ['client', 'id'],
    ['del', 'b'],
    ['del', 'c'],
    ['client', 'id'],
  ]);
  expect(replies).toEqual([0, CLIENT_ID, 0, error(/^TRYAGAIN .*requests_per_second/), replies[1]]);
});

it('runs the commands together that have arrived one by one during a wait', { tags: 'slow' }, async () => {
  const { kv, connect } = await start();
  const client = await connect();
  client.socket.setNoDelay();
  const execute = vi.spyOn(kv, 'execute').mockImplementationOnce(() => {});
  const replies = [client.call('get', 'first')];
  await vi.waitUntil(() => execute.mock.calls.length > 0, 30_000);
  for (let i = 0; i < 50; i++) {
    replies.push(client.call('get', 'k'));
    await new Promise((resolve) => setTimeout(resolve, 1));
  }
  execute.mock.calls[0]![2]({ kind: 'missing', shard: 's1' });
  await Promise.all(replies);
  expect(execute.mock.calls.length).toBeLessThan(10);
});

describe('after a rejection', { tags: 'slow' }, () => {
  const commands = (text: string) => text.split('; ').map((command) => command.split(' '));
  const TRY_AGAIN = error(/^TRYAGAIN busy$/);
  const NOT_APPLIED = error(/^ERR not applied: busy$/);

  /** The store rejects its first request. */
  async function startRejecting(code: 'overloaded' | 'no_leader' | 'unavailable' | 'slot_moving' = 'overloaded') {
    const { kv, connect } = await start();
    const execute = vi.spyOn(kv, 'execute');
    execute.mockImplementationOnce((_request, _context, done) =>
      done({ kind: 'failed', error: { code, detail: 'busy' } }),
    );
    return { client: await connect(), execute, kv };
  }

  it.each([
    ['overloaded', 'set b 1', NOT_APPLIED],
    ['no_leader', 'publish c m', NOT_APPLIED],
    ['unavailable', 'select 1', NOT_APPLIED],
    ['slot_moving', 'multi; set b 1; exec', NOT_APPLIED],
    ['no_leader', 'get b; ping', TRY_AGAIN],
  ] as const)('invites a retry for %s only if "%s" may be repeated', async (code, rest, expected) => {
    const { client } = await startRejecting(code);
    expect((await client.pipeline(commands(`set a 1; client id; ${rest}`)))[0]).toEqual(expected);
  });

  it('does not hold a successful read behind the error of a lost shard', async () => {
    const { client, kv } = await startRejecting('no_leader');
    vi.spyOn(kv, 'unreachableShards').mockReturnValue([2]);
    expect(await client.pipeline(commands('get a; client id; get b'))).toContainEqual(NOT_APPLIED);
  });

  it('waits for the next packet of the pipeline', async () => {
    const { client, execute } = await startRejecting();
    const first = client.call('set', 'a', 1);
    await until(() => execute.mock.calls.length > 0);
    expect(await Promise.all([first, client.call('set', 'b', 1)])).toEqual([NOT_APPLIED, OK]);
  });

  it('invites no retry while a command is incomplete', async () => {
    const { client } = await startRejecting();
    client.write('set a 1\r\n*3\r\n');
    expect(await client.next()).toEqual(NOT_APPLIED);
  });

  it('replies to a client that has closed its sending side', async () => {
    const { client } = await startRejecting();
    client.socket.end('set a 1\r\n');
    expect(await client.next()).toEqual(TRY_AGAIN);
    await client.closed;
  });

  it('keeps the state that later commands rely on, beyond the rate limit', async () => {
    const { kv, connect } = await start();
    const client = await connect('limited');
    const replies = await client.pipeline(
      commands('del a; client id; del a; unwatch; multi; del a; select 1; exec; watch a; multi; ping; exec'),
    );
    expect([replies[3], replies[7], replies[11]]).toEqual([OK, error(/^EXECABORT/), { '*': '-1' }]);
    await vi.waitUntil(async () => (await client.call('del', 'a')) === 0, 20_000);
    expect(String(kv.requests.at(-1)!.request.key)).toBe('redis/1/a');
  });

  it('runs no block behind a WATCH that was discarded', async () => {
    const client = await (await start()).connect();
    const replies = await client.pipeline([['watch', 'a', 'x'.repeat(5 * MIB)], ...commands('multi; set a 1; exec')]);
    expect(replies.at(-1)).toEqual({ '*': '-1' });
  });

  it('discards no SELECT for lack of memory', async () => {
    const { connect } = await start();
    const client = await connect();
    const trySet = vi.spyOn(PoolReservation.prototype, 'trySet').mockReturnValueOnce(false);
    const wait = vi
      .spyOn(PoolReservation.prototype, 'whenReserved')
      .mockImplementationOnce((_size, _ms, done) => done(false));
    onTestFinished(() => {
      for (const spy of [trySet, wait]) spy.mockRestore();
    });
    client.write('*2\r\n$6\r\nselect\r\n');
    await until(() => wait.mock.calls.length > 0);
    client.write('$1\r\n1\r\n');
    expect(await client.next()).toEqual(OK);
  });
});

it('answers the rest of a pipeline before it shuts down', async () => {
  const { kv, api, connect } = await start();
  const client = await connect();
  const held: (() => void)[] = [];
  kv.held = held;
  const replies = client.pipeline([
    ['set', 'a', 1],
    ['client', 'id'],
    ['set', 'b', 1],
  ]);
  await until(() => held.length > 0);
  const closed = api.close(20_000);
  kv.held = null;
  held[0]!();
  expect(await replies).toEqual([OK, CLIENT_ID, OK]);
  await closed;
});

describe('a draining connection', { tags: 'slow' }, () => {
  it('ends when its client pauses, but not within a transaction', async () => {
    const { gate, connect } = await start();
    const [client, other] = [await connect(), await connect()];
    gate.drain.beginClosing(3_600_000);
    expect(await client.call('multi')).toEqual(OK);
    expect(await other.call('ping')).toEqual(PONG);
    await other.closed;
    expect(await client.pipeline([['ping'], ['exec']])).toEqual([{ '+': 'QUEUED' }, [PONG]]);
    await client.closed;
  });

  it('is not reset while its client is still sending and has not read its replies', async () => {
    const { api, connect } = await start();
    const client = await connect();
    const value = 'v'.repeat(MIB / 2);
    await client.call('set', 'k', value);
    client.socket.pause();
    const reply = client.call('get', 'k');
    const closed = api.close(20_000);
    for (let i = 0; i < 25; i++) {
      await new Promise((resolve) => setTimeout(resolve, 100));
      client.write('ping\r\n');
    }
    client.socket.resume();
    expect((await reply) === value).toBe(true);
    await closed;
  });
});

it('reports a bug in building a reply', async () => {
  const { kv, connect } = await start();
  kv.scripted = { kind: 'found' } as never;
  expect(await (await connect()).call('get', 'k')).toEqual(error(/^ERR internal error/));
});

it('counts towards the limit on connections, where the largest client gives way', async () => {
  const { kv, gate, connect } = await start();
  gate.connections.setLimit(8);
  const clients = await Promise.all(Array.from({ length: 7 }, () => connect('large')));
  kv.held = [];
  for (const client of clients) client.write('get k\r\n');
  await until(() => kv.held!.length === clients.length);
  await expect(connect('large')).rejects.toThrow('max number of clients');
  expect(await (await connect('small')).call('ping')).toEqual(PONG);
  await Promise.race(clients.map(({ closed }) => closed));
});

it('closes the idle connection of a revoked token', async () => {
  const { connect, revocations } = await start();
  const client = await connect('app');
  revocations.get('app')!();
  await client.closed;
});

it('answers a running command before it shuts down', async () => {
  const { kv, api, connect } = await start();
  const [client, idle] = [await connect(), await connect()];
  kv.held = [];
  const reply = client.call('set', 'k', 'v');
  await until(() => kv.held!.length > 0);
  const closed = api.close(20_000);
  await idle.closed;
  kv.held[0]!();
  expect(await reply).toEqual(OK);
  await closed;
});

it('closes the connection, and nothing else, after a bug', async () => {
  const { kv, connect, logged } = await start();
  const client = await connect();
  kv.throws = new Error('bug');
  expect(await client.call('get', 'k')).toEqual(error(/^ERR internal error/));
  await client.closed;
  expect(logged).toEqual(['request failed']);
});

it('measures and traces commands, without their keys', async () => {
  const spans: object[] = [];
  const begin: Tracer['start'] = (_name, attributes) => {
    const seen = { ...attributes };
    const rename = (name: string) => Object.assign(seen, { name });
    return { rename, end: (more: object) => spans.push({ ...seen, ...more }) } as never as ReturnType<Tracer['start']> &
      object;
  };
  const { kv, connect, recorded } = await start({ tracer: { start: begin } });
  const client = await connect();
  await client.call('set', 'secret', 'v');
  kv.scripted = { kind: 'failed', error: { code: 'no_leader', detail: 'no leader' } };
  expect(await client.call('get', 'secret')).toEqual({ '-': 'TRYAGAIN no leader' });
  expect(recorded.slice(1)).toEqual(['redisWrite 200', 'redisRead 503']);
  expect(spans).toMatchObject([{ name: 'AUTH' }, { name: 'SET' }, { name: 'GET', 'error.type': 'no_leader' }]);
  expect(JSON.stringify(spans)).not.toContain('secret');
  expect(kv.requests[0]!.context.span).toBeDefined();
});

it('closes a subscriber that does not read, and no other', async () => {
  const { api, connect, pool } = await start({ inflightBytes: 8 * MIB });
  const [slow, fast, publisher] = [await connect(), await connect(), await connect()];
  for (const subscriber of [slow, fast]) await subscriber.call('subscribe', 'c');
  slow.socket.pause();
  const payload = 'x'.repeat(100_000);
  for (let receivers: unknown = 2; receivers === 2;) {
    receivers = await publisher.call('publish', 'c', payload);
    expect(await fast.next()).toEqual(['message', 'c', payload]);
    expect(pool.bytes).toBeLessThanOrEqual(pool.limitBytes);
  }
  expect(await publisher.call('publish', 'c', 'last')).toBe(1);
  expect(api.statistics.pubsub).toMatchObject({ slowSubscribers: 1, subscriptions: 1 });
  slow.close();
});

it('sends a connection its own message after the reply, and before the end of the subscription', async () => {
  const client = await (await start()).connect();
  await client.call('hello', 3);
  client.write('subscribe c\r\npublish c m\r\nunsubscribe\r\n');
  expect([await client.next(), await client.next(), await client.next(), await client.next()]).toEqual([
    { '>': ['subscribe', 'c', 1] },
    1,
    { '>': ['message', 'c', 'm'] },
    { '>': ['unsubscribe', 'c', 0] },
  ]);
});

it('counts the memory of subscriptions until their connection closes', async () => {
  const { api, connect, pool } = await start();
  const client = await connect();
  await client.call('subscribe', ...Array.from({ length: 1_000 }, (_, i) => i));
  expect(pool.bytes).toBeGreaterThan(500_000);
  client.close();
  await until(() => pool.bytes === 0 && api.statistics.pubsub.subscriptions === 0);
});

it('gives one reply to a DEL above the size limit, and splits none within MULTI', { tags: 'slow' }, async () => {
  const { kv, connect } = await start();
  vi.spyOn(kv, 'transact').mockImplementation(async ({ success }) => {
    return {
      kind: 'transacted',
      succeeded: true,
      results: success.map(() => ({ kind: 'deleted', revision: 1, shard: 's1' })),
    };
  });
  const client = await connect();
  const del = ['del', ...Array.from({ length: 30_000 }, (_, i) => String(i).padEnd(1_000))];
  expect(await client.pipeline([del, ['select', 1]])).toEqual([30_000, OK]);
  expect(await client.pipeline([['multi'], del, ['exec']])).toEqual([OK, error(/too large/), error(/^EXECABORT/)]);
});

it('gives the connections of two nodes different IDs', async () => {
  const firstId = async () => (await (await start()).connect()).call('client', 'id');
  expect(await firstId()).not.toBe(await firstId());
});
