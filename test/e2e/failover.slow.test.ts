/** Kills and stops nodes under load, and checks durability, linearizability and failover time. */
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { CONSISTENT, checkByReads } from './support/consistency.js';
import { keysNamed, keysOfShard } from './support/keys.js';
import { countFailures, Load } from './support/load.js';
import { LocalCluster, type LocalNode, until } from './support/local-cluster.js';
import { codeOf, keyPath, NoResponseError, type RawResponse, rawRequest } from './support/raw-http.js';
import { logMeasurement } from './support/report.js';

const ROUNDS = Number(process.env['QUORATE_E2E_ROUNDS'] ?? 3);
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

async function acknowledged(base: string, key: string, value: string): Promise<boolean> {
  try {
    return (await rawRequest(base, keyPath(key), { method: 'PUT', body: value })).status < 300;
  } catch (error) {
    if (error instanceof NoResponseError) return false;
    throw error;
  }
}

/** Kills the shard's leader and measures the time until the next acknowledged write. */
async function timeWithoutLeader(shard: string, key: string): Promise<{ gapMs: number; killed: LocalNode }> {
  const killed = await cluster.leaderOf(shard);
  const other = cluster.nodes.find((node) => node !== killed)!;
  const startMs = performance.now();
  await cluster.kill(killed);
  await until(`a write to ${shard} after its leader was killed`, 15_000, () => acknowledged(other.http, key, 'after'));
  return { gapMs: performance.now() - startMs, killed };
}

const median = (values: readonly number[]): number => [...values].sort((a, b) => a - b)[values.length >> 1]!;

describe('failover under load', () => {
  it(
    `keeps acknowledged writes and recovers within 3 s over ${ROUNDS} leader kills`,
    async () => {
      const keys = keysNamed('kill/', 150);
      const probes: Record<string, string> = {};
      for (const shard of ['s1', 's2']) probes[shard] = (await keysOfShard(cluster, shard, 'probe/', 1))[0]!;
      const load = Load.start({ endpoints: cluster.endpoints, ...CLIENTS, keys });
      const gapsMs: number[] = [];
      for (let round = 0; round < ROUNDS; round++) {
        const before = load.acknowledged;
        await until('load', 10_000, async () => load.acknowledged > before + UNDER_LOAD);
        const shard = round % 2 === 0 ? 's1' : 's2';
        const { gapMs, killed } = await timeWithoutLeader(shard, probes[shard]!);
        gapsMs.push(Math.round(gapMs));
        await cluster.whenReady(killed);
      }
      await load.stop();
      logMeasurement('leader killed', {
        gaps_ms: gapsMs,
        median_ms: median(gapsMs),
        acknowledged: load.acknowledged,
        failures: countFailures(load.failures),
      });
      expect(await checkByReads(cluster.endpoints, keys, load.history)).toEqual(CONSISTENT);
      expect(Object.keys(countFailures(load.failures)).filter((failure) => !ALLOWED_ERRORS.test(failure))).toEqual([]);
      expect(Math.max(...gapsMs)).toBeLessThan(3_000);
      expect(median(gapsMs)).toBeLessThan(1_500);
    },
    30_000 + ROUNDS * 20_000,
  );

  it('replays the response for an Idempotency-Key after the leader is killed', async () => {
    const key = (await keysOfShard(cluster, 's1', 'once/', 1))[0]!;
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

  it('keeps acknowledged writes when all nodes are killed at once', async () => {
    const keys = keysNamed('all/', 150);
    const load = Load.start({ endpoints: cluster.endpoints, ...CLIENTS, keys });
    await until('load', 10_000, async () => load.acknowledged > UNDER_LOAD);
    await Promise.all(cluster.nodes.map((node) => cluster.kill(node)));
    const startMs = performance.now();
    for (const node of cluster.nodes) cluster.startNode(node);
    await cluster.whenHealthy();
    const backMs = Math.round(performance.now() - startMs);
    const again = load.acknowledged;
    await until('load after the restart', 15_000, async () => load.acknowledged > again + UNDER_LOAD);
    await load.stop();
    logMeasurement('all killed', {
      back_ms: backMs,
      acknowledged: load.acknowledged,
      failures: countFailures(load.failures),
    });
    expect(await checkByReads(cluster.endpoints, keys, load.history)).toEqual(CONSISTENT);
  });

  it('keeps acknowledged writes and exits with 0 when all nodes get SIGTERM', async () => {
    const keys = keysNamed('stop/', 150);
    const load = Load.start({ endpoints: cluster.endpoints, ...CLIENTS, keys });
    await until('load', 10_000, async () => load.acknowledged > UNDER_LOAD);
    const startMs = performance.now();
    const codes = await Promise.all(cluster.nodes.map((node) => cluster.kill(node, 'SIGTERM')));
    const stopMs = Math.round(performance.now() - startMs);
    for (const node of cluster.nodes) cluster.startNode(node);
    await cluster.whenHealthy();
    await load.stop();
    logMeasurement('all stopped', {
      stop_ms: stopMs,
      codes,
      acknowledged: load.acknowledged,
      failures: countFailures(load.failures),
    });
    expect(codes).toEqual([0, 0, 0]);
    expect(await checkByReads(cluster.endpoints, keys, load.history)).toEqual(CONSISTENT);
  });

  it('completes in-flight requests when one node gets SIGTERM', async () => {
    const keys = keysNamed('drain/', 150);
    const load = Load.start({ endpoints: cluster.endpoints, ...CLIENTS, keys });
    await until('load', 10_000, async () => load.acknowledged > UNDER_LOAD);
    const node = await cluster.leaderOf('s1');
    const code = await cluster.kill(node, 'SIGTERM');
    const again = load.acknowledged;
    await until('load without the node', 15_000, async () => load.acknowledged > again + UNDER_LOAD);
    await cluster.whenReady(node);
    await load.stop();
    logMeasurement('one stopped', { code, acknowledged: load.acknowledged, failures: countFailures(load.failures) });
    expect(code).toBe(0);
    expect(Object.keys(countFailures(load.failures)).filter((failure) => !ALLOWED_ERRORS.test(failure))).toEqual([]);
    expect(await checkByReads(cluster.endpoints, keys, load.history)).toEqual(CONSISTENT);
  });
});
