/**
 * The clients of the soak test. The amount of data stays constant, but names, connections and scripts keep changing,
 * so that anything which a node remembers about them adds up.
 */
import assert from 'node:assert/strict';
import { randomBytes, randomInt, randomUUID } from 'node:crypto';
import { Redis } from 'ioredis';
import { jsonOf, rawRequest } from '../../../src/kv/chaos/support/raw-http.ts';
import type { QuorateClient } from '../../../src/kv/client/index.ts';
import type { LocalCluster } from '../../e2e/support/local-cluster.ts';

/** Large enough that a light load fills the log's segments, the caches and the memtables within the first hour. */
const DOCUMENT_BYTES = 24 * 1024;
const DOCUMENTS = 500;
const ACCOUNTS = 100;
const RATE_LIMIT = "redis.call('INCR', KEYS[1]) return redis.call('EXPIRE', KEYS[1], 5)";

export interface Activity {
  readonly everyMs: number;
  run(): Promise<unknown>;
}

const pick = <T>(items: readonly T[]): T => items[randomInt(items.length)]!;

/** Returns the activities by name. Aborting `signal` closes their connections. */
export function activitiesOn(cluster: LocalCluster, signal: AbortSignal): Record<string, Activity> {
  const client = cluster.connect({ timeoutMs: 30_000 });
  const connections = cluster.nodes.map(({ redis }) => new Redis(redis!));
  signal.addEventListener('abort', () => connections.map((redis) => redis.disconnect()));
  const document = (): string => `documents/${randomInt(DOCUMENTS)}`;
  return {
    put: { everyMs: 250, run: () => client.put(document(), randomBytes(DOCUMENT_BYTES)) },
    get: { everyMs: 500, run: () => client.get(document()) },
    ttl: { everyMs: 500, run: () => client.put(`logins/${randomUUID()}`, 'ada', { ttl: '20s' }) },
    transaction: { everyMs: 500, run: () => transfer(pick(cluster.endpoints)) },
    audit: { everyMs: 5_000, run: () => audit(client) },
    'lease and watch': { everyMs: 2_000, run: () => watchLeaseExpire(client) },
    'long watch': { everyMs: 1_000, run: () => watchUntil(client, signal) },
    lock: { everyMs: 3_000, run: () => contend(client) },
    script: { everyMs: 500, run: () => pick(connections).eval(RATE_LIMIT, 1, `limit:${randomUUID()}`) },
    'Redis connection': { everyMs: 2_000, run: () => useNewConnection(pick(cluster.nodes).redis!) },
  };
}

/** Uses plain HTTP, so that no retry hides a failure. */
async function transfer(endpoint: string): Promise<void> {
  const success = [
    { op: 'incr', key: `accounts/${randomInt(ACCOUNTS)}`, by: 1 },
    { op: 'incr', key: 'accounts/bank', by: -1 },
  ];
  const headers = { 'Idempotency-Key': randomUUID() };
  const response = await rawRequest(endpoint, '/v1/txn', {
    method: 'POST',
    headers,
    body: JSON.stringify({ success }),
  });
  assert(jsonOf<{ succeeded?: boolean }>(response).succeeded, String(response.body));
}

async function audit(client: QuorateClient): Promise<void> {
  const { items } = await client.listPage({ prefix: 'accounts/', pageSize: 1_000 });
  const total = items.reduce((sum, { value }) => sum + Number(String(value)), 0);
  assert.equal(total, 0, `the accounts add up to ${total}`);
}

async function watchLeaseExpire(client: QuorateClient): Promise<void> {
  const key = `services/${randomUUID()}`;
  for await (const { type } of client.watch({ key, signal: AbortSignal.timeout(60_000) })) {
    if (type === 'synced') await client.put(key, 'up', { lease: (await client.grantLease({ ttl: '3s' })).id });
    if (type === 'expire' || type === 'delete') return;
  }
}

async function watchUntil(client: QuorateClient, signal: AbortSignal): Promise<void> {
  for await (const { type } of client.watch({ prefix: 'logins/', signal })) assert.notEqual(type, 'reset');
}

function contend(client: QuorateClient): Promise<unknown> {
  const name = `locks/${randomUUID()}`;
  return Promise.all([1, 2].map(() => client.withLock(name, () => client.incr('jobs'))));
}

/** Disconnects with a watched key and a subscription, which the node must release. */
async function useNewConnection(url: string): Promise<void> {
  const redis = new Redis(url);
  const id = randomUUID();
  try {
    await redis.multi().hset(`cart:${id}`, 'item', 1).expire(`cart:${id}`, 10).exec();
    // The padding fills the script cache within the first hour.
    assert.equal(await redis.eval(`return '${id}'`.padEnd(16 * 1024), 0), id);
    await redis.watch(`cart:${id}`);
    await redis.subscribe(id);
  } finally {
    redis.disconnect();
  }
}
