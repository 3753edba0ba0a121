/** Kills and stops nodes under load, and checks durability and linearizability. */
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { codeOf, jsonOf, keyPath, type RawResponse, rawRequest } from '../../src/kv/chaos/support/raw-http.ts';
import { CONSISTENT, checkByReads } from './support/consistency.ts';
import { keyOfShard, keysNamed } from './support/keys.ts';
import { Load } from './support/load.ts';
import { LocalCluster, type LocalNode, until } from './support/local-cluster.ts';

const CLIENTS = { safe: 32, plain: 32 };
/** Number of acknowledged writes after which all clients are active. */
const UNDER_LOAD = 4 * (CLIENTS.safe + CLIENTS.plain);
/** The only errors that a client without retries may see. */
const ALLOWED_ERRORS = /^plain (put|delete|get) (outcome_unknown|no_leader|unavailable|ECONNRESET|ECONNREFUSED)$/;

let cluster: LocalCluster;
beforeAll(async () => {
  cluster = await LocalCluster.start({ nodes: 3, shards: 2 });
});
afterAll(() => cluster.close());

/** Runs `faults` under load on new keys, waits for the load to resume, and checks its history. */
async function expectNoLossDuring(prefix: string, faults: (load: Load) => Promise<void>): Promise<Load> {
  const keys = keysNamed(prefix, 150);
  const load = Load.start({ endpoints: cluster.endpoints, ...CLIENTS, keys });
  onTestFinished(() => load.stop());
  await load.progress(UNDER_LOAD);
  await faults(load);
  await cluster.whenHealthy();
  await load.progress(UNDER_LOAD);
  await load.stop();
  expect(await checkByReads(cluster.endpoints, keys, load.history)).toEqual(CONSISTENT);
  return load;
}

const put = (node: LocalNode, key: string, query = '') =>
  rawRequest(node.http, keyPath(key) + query, { method: 'PUT', body: 'v' });

describe('failover', () => {
  it.each([
    ['SIGKILL', ['s1', 's2', 's1'], null],
    ['SIGTERM', ['s1'], 0],
  ] as const)('keeps serving and loses no write when a leader gets %s', async (signal, shards, exitCode) => {
    const load = await expectNoLossDuring(`leader/${signal}/`, async (running) => {
      for (const shard of shards) {
        const key = await keyOfShard(cluster, shard, 'probe/');
        const leader = await cluster.leaderOf(shard);
        expect(await cluster.kill(leader, signal)).toBe(exitCode);
        await until(`a write to ${shard}`, 30_000, async () => (await put(cluster.running[0]!, key)).status < 300);
        await running.progress(UNDER_LOAD);
        await cluster.whenReady(leader);
      }
    });
    expect(load.failuresExcept(ALLOWED_ERRORS)).toEqual([]);
  });

  it.each([
    ['SIGKILL', null],
    ['SIGTERM', 0],
  ] as const)('loses no write when all nodes get %s at once', async (signal, exitCode) => {
    await expectNoLossDuring(`all/${signal}/`, async () => {
      const exitCodes = await Promise.all(cluster.nodes.map((node) => cluster.kill(node, signal)));
      for (const node of cluster.nodes) cluster.startNode(node);
      expect(exitCodes).toEqual([exitCode, exitCode, exitCode]);
    });
  });

  it('replays the response for an Idempotency-Key after the leader is killed', async () => {
    const key = await keyOfShard(cluster, 's1', 'once/');
    const send = (node: LocalNode, body: string): Promise<RawResponse> =>
      rawRequest(node.http, keyPath(key), { method: 'PUT', body, headers: { 'idempotency-key': 'order-17' } });
    const leader = await cluster.leaderOf('s1');
    const first = await send(leader, 'first');
    expect(first.status).toBe(201);
    await cluster.kill(leader);
    const other = cluster.running[0]!;
    const again = await send(other, 'first');
    expect([again.status, again.headers.etag, String(again.body)]).toEqual([
      first.status,
      first.headers.etag,
      String(first.body),
    ]);
    const different = await send(other, 'second');
    expect([different.status, codeOf(different)]).toEqual([409, 'conflict']);
    const found = await rawRequest(other.http, keyPath(key));
    expect([found.headers.etag, found.headers['x-quorate-version'], String(found.body)]).toEqual([
      first.headers.etag,
      '1',
      'first',
    ]);
    await cluster.whenReady(leader);
  });

  it('is live but not ready without a quorum, rejects writes with 503, and recovers', async () => {
    const survivor = await cluster.leaderOf('s1');
    const down = cluster.nodes.filter((node) => node !== survivor);
    await Promise.all(down.map((node) => cluster.kill(node)));
    // Until the node has noticed the loss, a write may have an unknown outcome instead.
    const rejected = await until('a rejected write', 30_000, async () => {
      const response = await put(survivor, 'quorum', '&timeout=500ms');
      return codeOf(response) === 'no_leader' && response;
    });
    expect(jsonOf(rejected)).toMatchObject({ status: 503, retryable: true });
    await until('/readyz to fail', 30_000, async () => (await rawRequest(survivor.http, '/readyz')).status === 503);
    expect((await rawRequest(survivor.http, '/livez')).status).toBe(200);
    for (const node of down) cluster.startNode(node);
    await cluster.whenHealthy();
    for (const node of cluster.nodes) expect((await put(node, `back/${node.id}`)).status).toBe(201);
  });
});
