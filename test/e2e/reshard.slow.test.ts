/** Reshards 2 → 4 → 3 → 1 under load, and checks requests, lists, shard maps and disk cleanup. */
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { QuorateClient } from '../../src/kv/client/index.js';
import { CONSISTENT, checkByList, listedKeys } from './support/consistency.js';
import { keysNamed } from './support/keys.js';
import { fill, Load, newHistory } from './support/load.js';
import { LocalCluster, until } from './support/local-cluster.js';
import { jsonOf, keyPath, type RawResponse, rawRequest } from './support/raw-http.js';
import { logMeasurement } from './support/report.js';
import { auditMaps, NO_DEFECTS, shardsOnDisk, startReshard, waitForPlan } from './support/resharding.js';

const KEYS = Number(process.env['QUORATE_E2E_KEYS'] ?? 5_000);
const PREFIX = 'reshard/';
const STEPS = [4, 3, 1] as const;

let cluster: LocalCluster;
let load: Load;
const keys = keysNamed(PREFIX, KEYS).sort();
const history = newHistory();
/** A few keys in many slots, each with an idempotency key and a TTL of an hour. */
const tagged = keysNamed('tagged/', 20);
const firstResponses = new Map<string, { readonly response: RawResponse; readonly ends: Instant }>();

/** Bounds on a point in time, which request latency makes uncertain. */
interface Instant {
  readonly fromMs: number;
  readonly toMs: number;
}

/** Tolerated clock difference between shards. */
const CLOCKS_MS = 250;
/** Generous, because list latency is not under test. */
const TIMEOUT_MS = 40_000;

const endpoint = (i: number): string => cluster.endpoints[i % cluster.endpoints.length]!;
const putTagged = (key: string, i: number, body = key): Promise<RawResponse> =>
  rawRequest(endpoint(i), `${keyPath(key)}&ttl=1h`, {
    method: 'PUT',
    body,
    headers: { 'idempotency-key': `once-${key}` },
  });
async function endOf(key: string, i: number): Promise<Instant> {
  const sentMs = Date.now();
  const leftMs = Number((await rawRequest(endpoint(i), keyPath(key))).headers['x-quorate-expires-in']);
  return { fromMs: sentMs + leftMs, toMs: Date.now() + leftMs };
}

beforeAll(async () => {
  cluster = await LocalCluster.start({ nodes: 3, shards: 2, config: { watch: { retention_ms: 2_000 } } });
  const startMs = performance.now();
  await fill(cluster.endpoints, keys, history);
  logMeasurement('filled', { keys: KEYS, ms: Math.round(performance.now() - startMs) });
  for (const [i, key] of tagged.entries()) {
    firstResponses.set(key, { response: await putTagged(key, i), ends: await endOf(key, i) });
  }
  load = Load.start({ endpoints: cluster.endpoints, safe: 8, plain: 8, keys, deletes: 0, puts: 0.5, history });
});
afterAll(async () => {
  await load.stop();
  await cluster.close();
});

/** Returns null if every key is listed once and in order, otherwise the first difference. */
async function scan(client: QuorateClient): Promise<string | null> {
  const listed = await listedKeys(client, PREFIX);
  const at = keys.findIndex((key, i) => key !== listed[i]);
  if (at < 0 && listed.length === keys.length) return null;
  return `${listed.length} keys, expected ${keys[at]} at ${at}, found ${listed[at]}`;
}

/** Lists all keys repeatedly until `over` settles. Returns the number of scans and their errors. */
async function listUntil(over: Promise<unknown>): Promise<{ scans: number; wrong: string[] }> {
  let ended = false;
  void over
    .catch(() => null)
    .then(() => {
      ended = true;
    });
  const client = new QuorateClient({ endpoints: cluster.endpoints, timeoutMs: TIMEOUT_MS });
  const wrong: string[] = [];
  let scans = 0;
  try {
    while (!ended) {
      scans++;
      const problem = await scan(client).catch((error: unknown) => `list failed: ${String(error)}`);
      if (problem !== null) wrong.push(problem);
    }
  } finally {
    client.close();
  }
  return { scans, wrong };
}

describe(`resharding under load, with ${KEYS} keys`, () => {
  it.each(STEPS)(
    'reaches %i shards with no failed request, complete lists and minimal slot movement',
    async (shards) => {
      const before = await cluster.map();
      const failures = load.failures.length;
      load.takeSlowest();
      const acknowledged = load.acknowledged;
      const startMs = performance.now();
      const { id } = await startReshard(cluster, shards);
      const end = waitForPlan(cluster, id);
      const [plan, lists] = await Promise.all([end, listUntil(end)]);
      const tookMs = Math.round(performance.now() - startMs);
      logMeasurement(`to ${shards} shards`, {
        tookMs,
        epochs: (await cluster.map()).epoch - before.epoch,
        moved: plan.moves.reduce((sum, move) => sum + (move.keys ?? 0), 0),
        pause_ms_max: Math.round(Math.max(...plan.moves.map((move) => move.pause_ms ?? 0))),
        slowest: load.takeSlowest(),
        writes: load.acknowledged - acknowledged,
        scans: lists.scans,
      });
      expect({ state: plan.state, reason: plan.reason }).toEqual({ state: 'done', reason: undefined });
      expect(load.failures.slice(failures)).toEqual([]);
      expect(lists.wrong).toEqual([]);
      expect(load.acknowledged).toBeGreaterThan(acknowledged);

      const after = await cluster.map();
      expect(after.shards).toHaveLength(shards);
      expect(await auditMaps(cluster, before, after)).toEqual(NO_DEFECTS);
      await until('the counts of all shards to sum up', 5_000, async () => {
        const counts = (await cluster.clusterView()).shards.map((shard) => shard.keys ?? Number.NaN);
        return counts.reduce((sum, count) => sum + count, 0) === KEYS + tagged.length;
      });
      const expected = cluster.nodes.flatMap((node) => after.shards.map((shard) => `${node.id}/${shard.id}`)).sort();
      await until(
        `only ${after.shards.map((shard) => shard.id)} on every disk`,
        10_000,
        async () => String(shardsOnDisk(cluster)) === String(expected),
      );
    },
  );

  it('preserves idempotency records and expiry times', async () => {
    for (const [i, key] of tagged.entries()) {
      const { response: first, ends } = firstResponses.get(key)!;
      const again = await putTagged(key, i + 1);
      const identity = ({ revision, version }: Record<string, unknown>) => ({ revision, version });
      expect([again.status, identity(jsonOf(again))]).toEqual([first.status, identity(jsonOf(first))]);
      expect(again.headers.etag).toBe(first.headers.etag);
      expect((await putTagged(key, i, 'something else')).status).toBe(409);
      const found = await rawRequest(endpoint(i), keyPath(key));
      expect([found.headers.etag, String(found.body)]).toEqual([first.headers.etag, key]);
      const now = await endOf(key, i);
      expect(now.fromMs).toBeLessThanOrEqual(ends.toMs + CLOCKS_MS);
      expect(now.toMs).toBeGreaterThanOrEqual(ends.fromMs - CLOCKS_MS);
    }
  });

  it('keeps every key exactly once, with a linearizable history', async () => {
    await load.stop();
    const { keys: listed, ...verdict } = await checkByList(cluster.endpoints, PREFIX, history);
    logMeasurement('judged', { operations: history.operations().length, failures: load.failures.length });
    expect(verdict).toEqual(CONSISTENT);
    expect(listed).toEqual(keys);
  });
});
