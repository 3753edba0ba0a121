/** Reshards 2 → 4 → 3 → 1 under load, and checks requests, lists, shard maps and disk cleanup. */
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { jsonOf, keyPath, type RawResponse, rawRequest } from '../../src/kv/chaos/support/raw-http.ts';
import { CONSISTENT, checkByList, listedKeys } from './support/consistency.ts';
import { keysNamed } from './support/keys.ts';
import { fill, Load, newHistory } from './support/load.ts';
import { LocalCluster } from './support/local-cluster.ts';
import { auditMaps, keyCount, NO_DEFECTS, untilRetiredShardsDeleted, waitForPlan } from './support/resharding.ts';

const KEYS = 5_000;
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
  await fill(cluster.endpoints, keys, history);
  for (const [i, key] of tagged.entries()) {
    firstResponses.set(key, { response: await putTagged(key, i), ends: await endOf(key, i) });
  }
  load = Load.start({ endpoints: cluster.endpoints, safe: 8, plain: 8, keys, deletes: 0, puts: 0.5, history });
});
afterAll(async () => {
  await load.stop();
  await cluster.close();
});

describe('resharding under load', () => {
  it.each(STEPS)('reaches %i shards with no failed request, complete lists and minimal movement', async (shards) => {
    const client = cluster.connect({ timeoutMs: TIMEOUT_MS });
    const before = await cluster.map();
    const acknowledged = load.acknowledged;
    const { id } = await client.admin.reshard({ shards });
    do expect(await listedKeys(client, PREFIX)).toEqual(keys);
    while ((await client.admin.planStatus(id))?.state === 'running');
    const plan = await waitForPlan(cluster, id);
    expect([plan.state, plan.reason]).toEqual(['done', undefined]);
    expect(load.failures).toEqual([]);
    expect(load.acknowledged).toBeGreaterThan(acknowledged);

    const after = await cluster.map();
    expect(after.shards).toHaveLength(shards);
    expect(await auditMaps(cluster, before, after)).toEqual(NO_DEFECTS);
    await expect.poll(() => keyCount(cluster), { timeout: TIMEOUT_MS }).toBe(KEYS + tagged.length);
    await untilRetiredShardsDeleted(cluster, after);
  });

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
    expect(verdict).toEqual(CONSISTENT);
    expect(listed).toEqual(keys);
  });
});
