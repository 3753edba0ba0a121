/** One hostile client against a secure cluster. SECURITY.md lists what this shows. */
import { fork } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { Agent, get } from 'node:https';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest';
import { rawRequest } from '../../src/kv/chaos/support/raw-http.ts';
import { OK, RespClient } from '../../src/kv/chaos/support/resp-client.ts';
import type { QuorateClient } from '../../src/kv/client/index.ts';
import { pidOf, watchMemory } from '../bench/support/process-usage.ts';
import {
  ATTACKS,
  type AttackName,
  type AttackOrder,
  type AttackReport,
  BIG_SET_MEMBERS,
  BIG_VALUES,
} from './support/attacks.ts';
import { LocalCluster, until } from './support/local-cluster.ts';

const MIB = 1_048_576;
const MEMORY_MIB = 512;
/** Counted from when all of the attacker's connections are open. */
const ATTACK_MS = 1_000;
/** One attack of each kind. The others take several minutes more, and run with `QUORATE_E2E_ATTACKS=all`. */
const MAIN_ATTACKS: readonly AttackName[] = [
  'initial states that are not read',
  'large lists',
  'Redis replies that are not read',
  'full batches of writes',
  'pipelining without a token',
  'cursors of invented shards',
  'transactions with 420,000 unknown fields',
];
const NAMES = process.env['QUORATE_E2E_ATTACKS'] === 'all' ? (Object.keys(ATTACKS) as AttackName[]) : MAIN_ATTACKS;

let cluster: LocalCluster;
let admin: QuorateClient;
let victim: string;

beforeAll(async () => {
  cluster = await LocalCluster.start({ secure: true, redis: true, config: { memory: `${MEMORY_MIB}MiB` } });
  admin = cluster.connect();
  await admin.admin.putRole(
    'big',
    ['big/', 'redis/0/big/'].map((prefix) => ({ prefix, access: 'readwrite' as const })),
  );
  await admin.admin.putRole('app', [{ prefix: 'app/', access: 'readwrite' }]);
  victim = (await admin.admin.createToken({ name: 'victim', roles: ['app'] })).token;
  // Zeros are valid UTF-8, whose escapes would take six times the space.
  for (let i = 0; i < BIG_VALUES; i++) await admin.put(`big/${i}`, i % 2 === 0 ? randomBytes(MIB) : Buffer.alloc(MIB));
  await admin.put('app/large', randomBytes(MIB));
  const redis = await RespClient.connect(cluster.nodes[0]!.redis!, cluster.access);
  expect(await redis.call('SET', 'big/string', 'v'.repeat(MIB))).toEqual(OK);
  const members = Array.from({ length: BIG_SET_MEMBERS }, (_, i) => `member${i}`);
  expect(await redis.call('SADD', 'big/set', ...members)).toBe(BIG_SET_MEMBERS);
  redis.close();
});
afterAll(() => cluster?.close());

/** Resolves to the status of a watch on a new connection, once its initial state has arrived. */
function watchOnce(endpoint: string): Promise<number | undefined> {
  const options = { agent: new Agent({ ca: cluster.access.ca }), headers: { Authorization: `Bearer ${victim}` } };
  return new Promise((resolve, reject) => {
    get(`${endpoint}/v1/watch?prefix=app/&initial=true`, options, (response) => {
      response.on('error', reject).on('end', () => resolve(response.statusCode === 200 ? 0 : response.statusCode));
      response.on('data', (chunk: Buffer) => {
        if (!chunk.includes('event: synced')) return;
        resolve(200);
        response.destroy();
      });
    }).on('error', reject);
  });
}

/** Sends every kind of request without retries, until `isDone`. Returns the failures. */
async function useCluster(isDone: () => boolean): Promise<string[]> {
  const headers = { Authorization: `Bearer ${victim}` };
  const send = (method: string, path: string, body?: string | Buffer) => async (endpoint: string) =>
    (await rawRequest(endpoint, path, { method, headers, ...(body && { body }) })).status;
  const ops = [
    { op: 'get', key: 'app/large' },
    { op: 'put', key: 'app/other', value: 'v' },
  ];
  const requests = {
    put: send('PUT', '/v1/kv/app/small', 'v'),
    get: send('GET', '/v1/kv/app/small'),
    largePut: send('PUT', '/v1/kv/app/upload', Buffer.alloc(MIB / 4)),
    largeGet: send('GET', '/v1/kv/app/large'),
    list: send('GET', '/v1/kv?prefix=app/'),
    txn: send('POST', '/v1/txn', JSON.stringify({ success: ops })),
    watch: watchOnce,
    probe: async (endpoint: string) => (await rawRequest(endpoint, '/livez', { anonymous: true })).status,
  };
  const failures: string[] = [];
  const use = async (endpoint: string): Promise<void> => {
    do {
      for (const [name, request] of Object.entries(requests)) {
        const status = await request(endpoint).catch(String);
        if (status !== 200 && status !== 201) failures.push(`${name}: ${status}`);
      }
      // This client is a light one. Without a pause, it would add an overload of its own.
      await sleep(100);
    } while (!isDone());
  };
  await Promise.all(cluster.endpoints.map(use));
  return failures;
}

async function metricOf(name: string): Promise<string[]> {
  const pages = await Promise.all(cluster.endpoints.map((endpoint) => rawRequest(endpoint, '/metrics')));
  return pages.flatMap(({ body }) => String(body).match(new RegExp(`^${name}\\b.*`, 'gm')) ?? []);
}

const sumOf = (series: readonly string[]): number =>
  series.reduce((sum, line) => sum + Number(line.split(' ').at(-1)), 0);

it.each(NAMES)('withstands %s', async (name) => {
  const { id, token } = await admin.admin.createToken({ name: 'attacker', roles: ['big'] });
  const terms = await metricOf('quorate_raft_term');
  expect(terms).toHaveLength(9);
  const attacker = fork(join(import.meta.dirname, 'support/attacker.ts'), { execArgv: [] });
  onTestFinished(() => void attacker.kill('SIGKILL'));
  const ask = async <T>(message: object): Promise<T> => {
    attacker.send(message);
    return (await once(attacker, 'message'))[0];
  };
  const { cluster_id: clusterId } = await cluster.clusterView();
  const order: AttackOrder = {
    name,
    // One attacked node reaches the same limits as three, for a third of the TLS handshakes.
    endpoint: 'isRedis' in ATTACKS[name] ? cluster.nodes[0]!.redis! : cluster.nodes[0]!.http,
    ca: cluster.access.ca!,
    token,
    clusterId,
  };

  const { peaks, value } = await watchMemory(cluster.nodes.map(pidOf), async () => {
    let isDone = false;
    onTestFinished(() => {
      isDone = true;
    });
    const using = useCluster(() => isDone);
    await ask(order);
    await sleep(ATTACK_MS);
    const report = await ask<AttackReport>({});
    expect((await rawRequest(cluster.endpoints[0]!, `/v1/admin/tokens/${id}`, { method: 'DELETE' })).status).toBe(200);
    for (const endpoint of cluster.endpoints) {
      const headers = { Authorization: `Bearer ${token}` };
      await until(
        'the revocation',
        30_000,
        async () => (await rawRequest(endpoint, '/v1/kv/big/x', { headers })).status === 401,
      );
    }
    isDone = true;
    return { report, failures: await using };
  });

  const { report, failures } = value;
  const peakMib = [...peaks.values()].map(({ ownBytes }) => Math.round(ownBytes / MIB));
  expect.soft(failures).toEqual([]);
  expect.soft(Math.max(...peakMib)).toBeLessThan(1.25 * MEMORY_MIB);
  expect.soft(await metricOf('quorate_raft_term')).toEqual(terms);
  // Overload is refused with 429, instead of timing out.
  expect.soft(report.filter((status) => status >= '500')).toEqual([]);

  attacker.kill('SIGKILL');
  await until('the memory to be released', 15_000, async () => sumOf(await metricOf('quorate_inflight_bytes')) === 0);
});
