/** Uses unmodified Redis clients and libraries through a round-robin balancer, with TLS and a token for `redis/` in the URL. */

import { execFile, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { promisify } from 'node:util';
import KeyvRedis from '@keyv/redis';
import { RedisStore } from 'connect-redis';
import express from 'express';
import { rateLimit } from 'express-rate-limit';
import session from 'express-session';
import { Redis } from 'ioredis';
import { Keyv } from 'keyv';
import { RedisStore as RateLimitStore } from 'rate-limit-redis';
import { RateLimiterRedis, RateLimiterRes } from 'rate-limiter-flexible';
import { createClient, createClientPool, WatchError } from 'redis';
import { Semaphore } from 'redis-semaphore';
import Redlock from 'redlock';
import { afterAll, beforeAll, beforeEach, describe, expect, it, onTestFinished } from 'vitest';
import { encodeCommand } from '../../../src/kv/chaos/support/resp-client.ts';
import { QuorateClient } from '../../../src/kv/client/index.ts';
import { hasValkey, NEEDS_VALKEY } from '../../support/valkey.ts';
import { type Balancer, balancerForTest } from '../support/balancer.ts';
import { LocalCluster } from '../support/local-cluster.ts';
import { freePorts } from '../support/ports.ts';

declare module 'express-session' {
  interface SessionData {
    user: string;
  }
}

const PYTHON = process.env['E2E_PYTHON'] ?? 'python3';
const WORKERS = [0, 1, 2];
const KEYS = 5_000;
const run = promisify(execFile);
const TIMEOUT_MS = 60_000;
const times = (count: number): number[] => Array.from({ length: count }, (_, i) => i);

let cluster: LocalCluster;
let balancer: Balancer;
let token: string;
let caFile: string;

beforeAll(async () => {
  cluster = await LocalCluster.start({ redis: true, secure: true });
  caFile = join(cluster.dir, 'certs/ca.crt');
  const admin = new QuorateClient({ endpoints: cluster.endpoints, ...cluster.access });
  await admin.admin.request('PUT /v1/admin/roles/{name}', {
    name: 'redis',
    grants: [{ prefix: 'redis/', access: 'readwrite' }],
  });
  token = (await admin.admin.request('POST /v1/admin/tokens', { name: 'application', roles: ['redis'] })).token;
  admin.close();
});
afterAll(() => cluster?.close());
beforeEach(async () => {
  balancer = await balancerForTest(cluster, 0);
});

const urlOf = (database = 0): string => `${balancer.redis.replace('//', `//default:${token}@`)}/${database}`;
const nodeRedisOptions = () => ({
  url: urlOf(),
  socket: { tls: true as const, ca: cluster.access.ca! },
});

async function nodeRedis(RESP: 2 | 3 = 2) {
  const client = await createClient({ ...nodeRedisOptions(), RESP }).connect();
  onTestFinished(() => client.destroy());
  return client;
}

function ioredis(protocol: 2 | 3 = 2): Redis {
  const client = new Redis(urlOf(), { tls: { ca: cluster.access.ca! }, protocol });
  onTestFinished(() => client.disconnect());
  return client;
}

describe('valkey-cli', () => {
  beforeEach(({ skip }) => skip(!hasValkey(), NEEDS_VALKEY));

  async function cli(args: readonly string[], input = ''): Promise<string> {
    const running = run('valkey-cli', ['-u', urlOf(2), '--cacert', caFile, '--no-auth-warning', ...args]);
    running.child.stdin!.end(input);
    return (await running).stdout;
  }

  it('runs commands and transactions', async () => {
    expect(await cli([], 'MULTI\nHSET user name "Ada L"\nEXEC\n')).toBe('OK\nQUEUED\n1\n');
    expect(await cli(['-3', '--no-raw', 'HGETALL', 'user'])).toBe('1# "name" => "Ada L"\n');
  });

  it('loads keys with --pipe and lists them with --scan', async () => {
    const keys = times(KEYS).map((i) => `bulk:${i}`);
    const input = keys.map((key) => encodeCommand(['SET', key, 'v'])).join('');
    expect(await cli(['--pipe'], input)).toContain(`errors: 0, replies: ${KEYS}`);
    const listed = await cli(['--scan', '--pattern', 'bulk:*', '--count', '200']);
    expect(listed.trim().split('\n').sort()).toEqual(keys.sort());
  });

  it('reports keys and sizes with --stat, --bigkeys and --memkeys', async () => {
    await cli([], 'FLUSHDB\nRPUSH queue a b c\nZADD ranks 1 a\nSET text 12345\n');
    expect(await cli(['--bigkeys'])).toMatch(/Biggest +list found '?"queue"'? has 3 items/);
    expect(await cli(['--memkeys'])).toMatch(/Biggest +string found '?"text"'? has 9 bytes/);
    const stat = spawn('stdbuf', ['-oL', 'valkey-cli', '-u', urlOf(), '--cacert', caFile, '--stat', '-i', '0.1']);
    onTestFinished(() => void stat.kill());
    let output = '';
    stat.stdout.on('data', (chunk) => (output += chunk));
    await expect.poll(() => output, { timeout: TIMEOUT_MS }).toMatch(/^3 +[\d.]+[MG] +\d+ +0 +\d+ \(\+\d+\) +\d+ *$/m);
  });

  it('hints at the remaining arguments of a command', async () => {
    expect(await cli(['--test_hint', 'set k v ex 5 '])).toBe('[NX|XX] [GET] \n');
    expect(await cli(['--test_hint', 'hset k '])).toBe('field value [field value ...]\n');
  });
});

describe.each([2, 3] as const)('in RESP%i', (protocol) => {
  it('node-redis runs commands, transactions, scripts and subscriptions', async () => {
    const [a, b] = [await nodeRedis(protocol), await nodeRedis(protocol)];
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
    const [a, b] = [ioredis(protocol), ioredis(protocol)];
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

it('connect-redis keeps 5,000 sessions, which every node knows', async () => {
  const stores = await Promise.all(WORKERS.map(async () => new RedisStore({ client: await nodeRedis() })));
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
  const more = times(KEYS - users.length).map((i) => `more${i}`);
  await Promise.all(more.map((user, i) => stores[i % 3]!.set(user, { user, cookie: new session.Cookie() })));
  const all: session.SessionData[] = await stores[0]!.all();
  expect(all.map(({ user }) => user).sort()).toEqual([...users, ...more].sort());
  expect(await stores[1]!.ids()).toHaveLength(KEYS);
  expect(await stores[2]!.length()).toBe(KEYS);
  await stores[0]!.clear();
  expect(await stores[1]!.length()).toBe(0);
  expect((await get(2, 'me', logins[0]!.cookie)).text).toBe('nobody');
});

it('@keyv/redis caches values, expires them, and clears only its namespace', async () => {
  const open = (namespace: string): Keyv => {
    // Keyv throws the store's errors as long as it has no listener for them.
    const keyv = new Keyv(new KeyvRedis(nodeRedisOptions(), { throwOnErrors: true }), { namespace });
    onTestFinished(() => keyv.disconnect());
    return keyv;
  };
  const [writer, reader, other] = [open('cache'), open('cache'), open('other')];
  await other.set('k0', 'kept');
  await writer.setMany(times(KEYS).map((i) => ({ key: `k${i}`, value: { i }, ttl: 600_000 })));
  expect(await reader.getMany(['k149', 'missing'])).toEqual([{ i: 149 }, undefined]);
  await writer.set('brief', 1, 50);
  const raw = await nodeRedis();
  await expect.poll(() => raw.keys('cache*'), { timeout: 10_000 }).toHaveLength(KEYS);
  await reader.clear();
  expect([await raw.keys('cache*'), await other.get('k0')]).toEqual([[], 'kept']);
  await raw.hSet('other::hash', 'field', 1);
  await expect(other.get('hash')).rejects.toThrow('WRONGTYPE');
});

it('rate-limiter-flexible admits exactly its limit through three nodes', async () => {
  const options = { points: 100, duration: 600 };
  const limiters = [
    new RateLimiterRedis({ ...options, storeClient: ioredis() }),
    new RateLimiterRedis({ ...options, storeClient: ioredis(3) }),
    new RateLimiterRedis({ ...options, storeClient: await nodeRedis(), useRedisPackage: true }),
  ];
  const results = await Promise.allSettled(times(300).map((i) => limiters[i % 3]!.consume('user')));
  const rejections = results.flatMap((result) => (result.status === 'rejected' ? [result.reason] : []));
  expect(rejections.filter((reason) => !(reason instanceof RateLimiterRes))).toEqual([]);
  expect(rejections).toHaveLength(200);
  expect(await limiters[0]!.get('user')).toMatchObject({ consumedPoints: 300 });
});

it("rate-limit-redis admits exactly its limit on node-redis's pool", async () => {
  const pool = createClientPool(nodeRedisOptions(), { minimum: 6 });
  await pool.connect();
  onTestFinished(() => pool.destroy());
  const store = new RateLimitStore({ sendCommand: (...args) => pool.sendCommand(args) as never });
  const app = express().use(
    rateLimit({ store, limit: 40, windowMs: 600_000 }),
    (_request, response) => void response.end(),
  );
  const server = app.listen(0, '127.0.0.1');
  onTestFinished(() => void server.close().closeAllConnections());
  await once(server, 'listening');
  const responses = await Promise.all(
    times(60).map(() => fetch(`http://127.0.0.1:${(server.address() as AddressInfo).port}`)),
  );
  expect(responses.map(({ status }) => status).sort()).toEqual(times(60).map((i) => (i < 40 ? 200 : 429)));
});

it("redis-semaphore's Semaphore admits three of nine holders, and another after a release", async () => {
  const options = { lockTimeout: 600_000, acquireAttemptsLimit: 1, refreshInterval: 0 };
  const semaphores = times(9).map(() => new Semaphore(ioredis(), 'printer', 3, options));
  const acquired = await Promise.all(semaphores.map((semaphore) => semaphore.tryAcquire()));
  expect(acquired.filter(Boolean)).toHaveLength(3);
  await semaphores[acquired.indexOf(true)]!.release();
  expect(await semaphores[acquired.indexOf(false)]!.tryAcquire()).toBe(true);
});

it('Traefik loads its routes from 5,000 keys, and follows a change', async ({ skip }) => {
  skip(spawnSync('traefik', ['version']).status !== 0, 'needs Traefik');
  const client = ioredis();
  const route = (name: number | string) =>
    Object.entries({
      rule: `Path(\`/${name}\`)`,
      service: 'noop@internal',
      priority: '5',
      'entrypoints/0': 'web',
    }).flatMap(([field, value]) => [`traefik/http/routers/r${name}/${field}`, value]);
  await client.mset(times(KEYS / 4).flatMap(route));
  const [port] = await freePorts(1);
  const provider = { endpoints: new URL(balancer.redis).host, password: token, 'tls.ca': caFile };
  const flags = Object.entries(provider).map(([name, value]) => `--providers.redis.${name}=${value}`);
  const traefik = spawn(
    'traefik',
    [`--entrypoints.web.address=127.0.0.1:${port}`, '--global.checknewversion=false', ...flags],
    { stdio: 'ignore' },
  );
  onTestFinished(() => void traefik.kill('SIGKILL'));
  // Traefik's empty service responds with 418.
  const expectRoute = (name: number | string) =>
    expect
      .poll(async () => (await fetch(`http://127.0.0.1:${port}/${name}`)).status, { timeout: TIMEOUT_MS })
      .toBe(418);
  await expectRoute(KEYS / 4 - 1);
  await client.mset(route('new'));
  await expectRoute('new');
});

it('redlock excludes the workers on other nodes', async () => {
  const clients = WORKERS.map(() => ioredis());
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
    skip(
      spawnSync(PYTHON, ['-c', 'import django_redis, limits']).status !== 0,
      'needs the packages of requirements.txt',
    ),
  );

  async function python(library: string): Promise<unknown> {
    // The timeout is the one that docs/redis.md asks for.
    const urls = WORKERS.map(() => `${urlOf(1)}?socket_timeout=15&ssl_ca_certs=${caFile}`);
    return JSON.parse(
      (await run(PYTHON, [join(import.meta.dirname, 'python-libraries.py'), library, ...urls], { timeout: TIMEOUT_MS }))
        .stdout,
    );
  }

  it("redis-py's lock excludes the workers on other nodes", async () => {
    expect(await python('lock')).toEqual({ count: 30, locked: false });
  });

  it('django-redis stores 5,000 keys, and deletes them by a pattern', async () => {
    expect(await python('django_redis')).toEqual({ equal: true, deleted: KEYS, left: ['other'] });
  });

  it('the moving window of limits admits exactly its limit', async () => {
    expect(await python('moving_window')).toEqual({ admitted: 100, remaining: 0 });
  });

  it("Django's cache stores 5,000 keys at once, and clears only its database", async () => {
    const client = ioredis();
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
  const urls = WORKERS.map(() => urlOf());
  expect((await run(program, urls, { env: { SSL_CERT_FILE: caFile }, timeout: TIMEOUT_MS })).stdout).toBe('30\n');
});
