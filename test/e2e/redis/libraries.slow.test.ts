/** Uses unmodified Redis clients and libraries through three nodes, with TLS and a token for `redis/` in the URL. */
import { execFile, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { promisify } from 'node:util';
import KeyvRedis from '@keyv/redis';
import { RedisStore } from 'connect-redis';
import express from 'express';
import session from 'express-session';
import { Redis } from 'ioredis';
import { Keyv } from 'keyv';
import { RateLimiterRedis, RateLimiterRes } from 'rate-limiter-flexible';
import { createClient, WatchError } from 'redis';
import Redlock from 'redlock';
import { afterAll, beforeAll, beforeEach, describe, expect, it, onTestFinished } from 'vitest';
import { QuorateClient } from '../../../src/kv/client/index.js';
import { encodeCommand } from '../../support/resp-client.js';
import { hasValkey, NEEDS_VALKEY } from '../../support/valkey.js';
import { LocalCluster } from '../support/local-cluster.js';

declare module 'express-session' {
  interface SessionData {
    user: string;
  }
}

const PYTHON = process.env['E2E_PYTHON'] ?? 'python3';
const NODES = [0, 1, 2];
const run = promisify(execFile);
const TIMEOUT_MS = 60_000;
const times = (count: number): number[] => Array.from({ length: count }, (_, i) => i);

let cluster: LocalCluster;
let token: string;
let caFile: string;

beforeAll(async () => {
  cluster = await LocalCluster.start({ redis: true, secure: true });
  caFile = join(cluster.dir, 'certs/ca.crt');
  const admin = new QuorateClient({ endpoints: cluster.endpoints, ...cluster.access });
  await admin.request('PUT /v1/admin/roles/{name}', {
    name: 'redis',
    grants: [{ prefix: 'redis/', access: 'readwrite' }],
  });
  token = (await admin.request('POST /v1/admin/tokens', { name: 'application', roles: ['redis'] })).token;
  admin.close();
});
afterAll(() => cluster?.close());

const urlOf = (node: number, database = 0): string =>
  `${cluster.nodes[node % 3]!.redis!.replace('//', `//default:${token}@`)}/${database}`;
const nodeRedisOptions = (node: number) => ({
  url: urlOf(node),
  socket: { tls: true as const, ca: cluster.access.ca! },
});

async function nodeRedis(node: number, RESP: 2 | 3 = 2) {
  const client = await createClient({ ...nodeRedisOptions(node), RESP }).connect();
  onTestFinished(() => client.destroy());
  return client;
}

function ioredis(node: number, protocol: 2 | 3 = 2): Redis {
  const client = new Redis(urlOf(node), { tls: { ca: cluster.access.ca! }, protocol });
  onTestFinished(() => client.disconnect());
  return client;
}

describe('valkey-cli', () => {
  beforeEach(({ skip }) => skip(!hasValkey(), NEEDS_VALKEY));

  async function cli(node: number, args: readonly string[], input = ''): Promise<string> {
    const running = run('valkey-cli', ['-u', urlOf(node, 2), '--cacert', caFile, '--no-auth-warning', ...args]);
    running.child.stdin!.end(input);
    return (await running).stdout;
  }

  it('runs commands and transactions', async () => {
    expect(await cli(0, [], 'MULTI\nHSET user name "Ada L"\nEXEC\n')).toBe('OK\nQUEUED\n1\n');
    expect(await cli(1, ['-3', '--no-raw', 'HGETALL', 'user'])).toBe('1# "name" => "Ada L"\n');
  });

  it('loads keys with --pipe and lists them with --scan', async () => {
    const keys = times(2_000).map((i) => `bulk:${i}`);
    const input = keys.map((key) => encodeCommand(['SET', key, 'v'])).join('');
    expect(await cli(0, ['--pipe'], input)).toContain('errors: 0, replies: 2000');
    const listed = await cli(1, ['--scan', '--pattern', 'bulk:*', '--count', '200']);
    expect(listed.trim().split('\n').sort()).toEqual(keys.sort());
  });

  it('hints at the remaining arguments of a command', async () => {
    expect(await cli(0, ['--test_hint', 'set k v ex 5 '])).toBe('[NX|XX] [GET] \n');
    expect(await cli(0, ['--test_hint', 'hset k '])).toBe('field value [field value ...]\n');
  });
});

describe.each([2, 3] as const)('in RESP%i', (protocol) => {
  it('node-redis runs commands, transactions, scripts and subscriptions', async () => {
    const [a, b] = [await nodeRedis(0, protocol), await nodeRedis(1, protocol)];
    const key = `node-redis:${protocol}`;
    expect(await a.multi().hSet(key, { name: 'Zoë', visits: 1 }).expire(key, 600).exec()).toEqual([2, 1]);
    await a.watch(key);
    expect(await b.eval("return redis.call('HINCRBY', KEYS[1], 'visits', 2)", { keys: [key] })).toBe(3);
    await expect(a.multi().del(key).exec()).rejects.toThrow(WatchError);
    expect({ ...(await a.hGetAll(key)) }).toEqual({ name: 'Zoë', visits: '3' });

    const messages: string[] = [];
    await b.subscribe(key, (message) => messages.push(message));
    await a.publish(key, 'hello');
    await expect.poll(() => messages, { timeout: 10_000 }).toEqual(['hello']);
  });

  it('ioredis runs commands, transactions, scripts and subscriptions', async () => {
    const [a, b] = [ioredis(1, protocol), ioredis(2, protocol)];
    const key = `ioredis:${protocol}`;
    const replies = await a.pipeline().sadd(key, 'x', 'y').get(key).scard(key).exec();
    expect(replies!.map(([error, reply]) => error?.message.split(' ')[0] ?? reply)).toEqual([2, 'WRONGTYPE', 2]);
    await a.watch(key);
    expect(await b.eval("return redis.call('SREM', KEYS[1], ARGV[1])", 1, key, 'x')).toBe(1);
    expect(await a.multi().del(key).exec()).toBeNull();
    expect(await a.multi().smembers(key).del(key).exec()).toEqual([
      [null, ['y']],
      [null, 1],
    ]);

    await b.psubscribe(`${key}:*`);
    const received = once(b, 'pmessage');
    await a.publish(`${key}:news`, 'hello');
    expect(await received).toEqual([`${key}:*`, `${key}:news`, 'hello']);
  });
});

it('connect-redis keeps 300 logins, which every node knows', async () => {
  const stores = await Promise.all(NODES.map(async (node) => new RedisStore({ client: await nodeRedis(node) })));
  const app = express();
  for (const [node, store] of stores.entries()) {
    app.use(`/${node}`, session({ store, secret: 'test', resave: false, saveUninitialized: false }));
    app.get(`/${node}/login/:user`, (request, response) => {
      request.session.user = request.params.user;
      response.send('welcome');
    });
    app.get(`/${node}/me`, (request, response) => void response.send(request.session.user ?? 'nobody'));
  }
  const server = app.listen(0, '127.0.0.1');
  onTestFinished(() => void server.close().closeAllConnections());
  await once(server, 'listening');
  const get = async (node: number, path: string, cookie = '') => {
    const { port } = server.address() as AddressInfo;
    const response = await fetch(`http://127.0.0.1:${port}/${node % 3}/${path}`, { headers: { cookie } });
    return { text: await response.text(), cookie: response.headers.get('set-cookie')?.split(';')[0] };
  };

  const users = times(300).map((i) => `user${i}`);
  const logins = await Promise.all(users.map((user, i) => get(i, `login/${user}`)));
  const visits = await Promise.all(logins.map(({ cookie }, i) => get(i + 1, 'me', cookie)));
  expect(visits.map(({ text }) => text)).toEqual(users);
  const all: session.SessionData[] = await stores[0]!.all();
  expect(all.map(({ user }) => user).sort()).toEqual(users.sort());
  expect(await stores[1]!.ids()).toHaveLength(300);
  expect(await stores[2]!.length()).toBe(300);
  await stores[0]!.clear();
  expect(await stores[1]!.length()).toBe(0);
  expect((await get(2, 'me', logins[0]!.cookie)).text).toBe('nobody');
});

it('@keyv/redis caches values, expires them, and clears only its namespace', async () => {
  const open = (node: number, namespace: string): Keyv => {
    const keyv = new Keyv(new KeyvRedis(nodeRedisOptions(node)), { namespace, throwOnErrors: true });
    onTestFinished(() => keyv.disconnect());
    return keyv;
  };
  const [writer, reader, other] = [open(0, 'cache'), open(1, 'cache'), open(2, 'other')];
  await other.set('k0', 'kept');
  await writer.setMany(times(150).map((i) => ({ key: `k${i}`, value: { i }, ttl: 600_000 })));
  expect(await reader.getMany(['k149', 'missing'])).toEqual([{ i: 149 }, undefined]);
  await writer.set('brief', 1, 50);
  const raw = await nodeRedis(2);
  await expect.poll(() => raw.keys('cache*'), { timeout: 10_000 }).toHaveLength(150);
  await reader.clear();
  expect([await raw.keys('cache*'), await other.get('k0')]).toEqual([[], 'kept']);
});

it('rate-limiter-flexible admits exactly its limit through three nodes', async () => {
  const options = { points: 100, duration: 600 };
  const limiters = [
    new RateLimiterRedis({ ...options, storeClient: ioredis(0) }),
    new RateLimiterRedis({ ...options, storeClient: ioredis(1, 3) }),
    new RateLimiterRedis({ ...options, storeClient: await nodeRedis(2), useRedisPackage: true }),
  ];
  const results = await Promise.allSettled(times(300).map((i) => limiters[i % 3]!.consume('user')));
  const rejections = results.flatMap((result) => (result.status === 'rejected' ? [result.reason] : []));
  expect(rejections.filter((reason) => !(reason instanceof RateLimiterRes))).toEqual([]);
  expect(rejections).toHaveLength(200);
  expect(await limiters[0]!.get('user')).toMatchObject({ consumedPoints: 300 });
});

it('redlock excludes the workers on other nodes', async () => {
  const clients = NODES.map((node) => ioredis(node));
  const work = async (client: Redis): Promise<void> => {
    const redlock = new Redlock([client as unknown as Redlock.CompatibleRedisClient], {
      retryCount: 3_000,
      retryDelay: 10,
      retryJitter: 5,
    });
    for (const _ of times(10)) {
      const lock = await redlock.lock(['redlock:a', 'redlock:b'], 60_000);
      const count = Number(await client.get('redlock:count'));
      await lock.extend(60_000);
      await client.set('redlock:count', count + 1);
      await lock.unlock();
    }
  };
  await Promise.all(clients.map(work));
  expect(await clients[0]!.mget('redlock:count', 'redlock:a', 'redlock:b')).toEqual(['30', null, null]);
});

describe('Python', () => {
  beforeEach(({ skip }) =>
    skip(spawnSync(PYTHON, ['-c', 'import django, redis']).status !== 0, 'needs the packages of requirements.txt'),
  );

  async function python(library: string): Promise<unknown> {
    const urls = NODES.map((node) => `${urlOf(node, 1)}?ssl_ca_certs=${caFile}`);
    return JSON.parse(
      (await run(PYTHON, [join(import.meta.dirname, 'python-libraries.py'), library, ...urls], { timeout: TIMEOUT_MS }))
        .stdout,
    );
  }

  it("redis-py's lock excludes the workers on other nodes", async () => {
    expect(await python('lock')).toEqual({ count: 30, locked: false });
  });

  it("Django's cache stores 200 keys at once, and clears only its database", async () => {
    const client = ioredis(0);
    await client.set('neighbour', 'kept');
    expect(await python('django')).toEqual({
      equal: true,
      added: [true, false],
      incremented: 2,
      touched: true,
      left: 0,
    });
    expect(await client.get('neighbour')).toBe('kept');
  });
});

// The first run downloads and compiles the libraries.
it('redsync excludes the workers on other nodes', { timeout: 300_000 }, async ({ skip }) => {
  skip(spawnSync('go', ['version']).status !== 0, 'needs Go');
  const program = join(cluster.dir, 'redsync');
  const env = { ...process.env, CGO_ENABLED: '0' };
  await run('go', ['build', '-buildvcs=false', '-o', program], { cwd: join(import.meta.dirname, 'go/redsync'), env });
  const urls = NODES.map((node) => urlOf(node));
  expect((await run(program, urls, { env: { SSL_CERT_FILE: caFile }, timeout: TIMEOUT_MS })).stdout).toBe('30\n');
});
