/** A three-node cluster with one node down, two nodes down, and a wiped disk. */
import { rmSync } from 'node:fs';
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { keysOfShard } from './support/keys.js';
import { LocalCluster, type LocalNode, until } from './support/local-cluster.js';
import { codeOf, jsonOf, keyPath, NoResponseError, type RawResponse, rawRequest } from './support/raw-http.js';
import { logMeasurement } from './support/report.js';

const SHARDS = ['s1', 's2'];
const STALE_LIMIT_MS = 10_000;

let cluster: LocalCluster;
/** One key in each shard; its value is its name. */
const keys: string[] = [];
beforeAll(async () => {
  cluster = await LocalCluster.start({ nodes: 3, shards: 2 });
  for (const shard of SHARDS) keys.push((await keysOfShard(cluster, shard, 'quorum/', 1))[0]!);
  for (const key of keys) await put(cluster.nodes[0]!, key, key);
});
afterAll(() => cluster.close());
beforeEach(async () => {
  await Promise.all(cluster.nodes.map((node) => cluster.whenReady(node)));
  await cluster.whenHealthy();
});

const put = (node: LocalNode, key: string, value: string, timeout = '8s'): Promise<RawResponse> =>
  rawRequest(node.http, `${keyPath(key)}&timeout=${timeout}`, { method: 'PUT', body: value });

async function expectServing(nodes: readonly LocalNode[], value: string): Promise<void> {
  for (const node of nodes) {
    for (const key of keys) {
      expect((await put(node, key, value)).status).toBe(200);
      const found = await rawRequest(node.http, keyPath(key));
      expect([found.status, String(found.body)]).toEqual([200, value]);
    }
  }
}

describe('a three-node cluster', () => {
  it('serves all keys with any one node down', async () => {
    for (const down of cluster.nodes) {
      await cluster.kill(down);
      await cluster.whenHealthy();
      await expectServing(cluster.running, `without ${down.id}`);
      await until(`the status to show ${down.id} as unreachable`, 10_000, async () => {
        const { nodes, shards } = await cluster.clusterView();
        const degraded = shards.every(({ state }) => state === 'degraded');
        return degraded && nodes.every(({ id, state }) => (state === 'healthy') === (id !== down.id));
      });
      await cluster.whenReady(down);
    }
    await cluster.whenHealthy();
    await expectServing(cluster.nodes, 'all');
  });

  it('returns 503 no_leader without a quorum, serves stale reads for 10 s, and recovers', async () => {
    // Keep a leader, so that stale reads are also tested on a leader that stepped down.
    const survivor = await cluster.leaderOf('s1');
    const down = cluster.nodes.filter((node) => node !== survivor);
    await until('the last write on the node that stays', 10_000, async () => {
      const page = await rawRequest(survivor.http, `${keyPath(keys[0]!)}&consistency=stale`);
      return String(page.body) === 'all';
    });
    // Writes sent just after quorum is lost may have an unknown outcome.
    await Promise.all(down.map((node) => cluster.kill(node)));
    const startMs = performance.now();
    const inFlight = await Promise.all(keys.map((key) => put(survivor, key, 'in flight', '2s')));
    for (const response of inFlight) expect([503, 504]).toContain(response.status);

    await until(
      'the node to detect quorum loss',
      10_000,
      async () => codeOf(await put(survivor, keys[0]!, 'never', '100ms')) === 'no_leader',
    );
    for (const key of keys) {
      const sentMs = performance.now();
      const refused = await put(survivor, key, 'never', '500ms');
      const tookMs = performance.now() - sentMs;
      expect([refused.status, codeOf(refused)]).toEqual([503, 'no_leader']);
      expect(refused.headers['retry-after']).toMatch(/^\d+$/);
      expect(jsonOf<{ detail: string; shard: string; retryable: boolean }>(refused)).toMatchObject({ retryable: true });
      expect(tookMs).toBeLessThan(2_500);
      const linearizable = await rawRequest(survivor.http, `${keyPath(key)}&timeout=300ms`);
      expect(linearizable.status).toBe(503);
    }

    const stale = (key: string): Promise<RawResponse> =>
      rawRequest(survivor.http, `${keyPath(key)}&consistency=stale&timeout=200ms`);
    for (const key of keys) {
      const found = await stale(key);
      // The in-flight write may be in this node's log, but it is not committed.
      expect([found.status, String(found.body)]).toEqual([200, 'all']);
    }
    const strict = await rawRequest(
      survivor.http,
      `${keyPath(keys[0]!)}&consistency=stale&max_staleness=1ms&timeout=200ms`,
    );
    expect(strict.status).toBe(503);
    await until('stale reads to end', STALE_LIMIT_MS + 5_000, async () => (await stale(keys[0]!)).status === 503);
    const staleMs = performance.now() - startMs;
    logMeasurement('stale reads ended', { after_ms: Math.round(staleMs) });
    expect(staleMs).toBeGreaterThan(STALE_LIMIT_MS - 2_000);
    expect(staleMs).toBeLessThan(STALE_LIMIT_MS + 2_000);
    const ready = await rawRequest(survivor.http, '/readyz?verbose');
    expect(ready.status).toBe(503);
    expect((await rawRequest(survivor.http, '/livez')).status).toBe(200);

    const backMs = performance.now();
    for (const node of down) cluster.startNode(node);
    await cluster.whenHealthy();
    logMeasurement('majority back', { after_ms: Math.round(performance.now() - backMs) });
    for (const [i, key] of keys.entries()) {
      const found = String((await rawRequest(survivor.http, keyPath(key))).body);
      const status = inFlight[i]!.status;
      expect(status === 503 ? ['all'] : ['all', 'in flight']).toContain(found);
    }
    await expectServing(cluster.nodes, 'again');
  });
});

describe('a node with a wiped disk', () => {
  it('is rejected by its peers and serves no data', async () => {
    const wiped = cluster.node('n3');
    const others = cluster.nodes.filter((node) => node !== wiped);
    await cluster.kill(wiped, 'SIGTERM');
    rmSync(wiped.dataDir, { recursive: true, force: true });
    const logOffsets = new Map(cluster.nodes.map((node) => [node, cluster.logOf(node).length]));
    const newLogOf = (node: LocalNode): string => cluster.logOf(node).slice(logOffsets.get(node));
    cluster.startNode(wiped);

    const rejection = /"msg":"[^"]*n3[^"]*refused[^"]*"|"msg":"[^"]*refused[^"]*n3[^"]*"/;
    await until('the peers to reject n3', 15_000, async () => others.every((node) => rejection.test(newLogOf(node))));
    await until(
      'n3 to log the reason',
      15_000,
      async () => /incarnation|wiped|another/i.test(newLogOf(wiped)) && /refused/i.test(newLogOf(wiped)),
    );
    await expectServing(others, 'without the wiped one');
    for (const key of keys) {
      for (const query of ['', '&consistency=stale']) {
        if (wiped.process === null) continue;
        const response = await rawRequest(wiped.http, `${keyPath(key)}${query}&timeout=300ms`).catch(
          (error: unknown) => error,
        );
        // A 404 or an old value would be wrong.
        if (!(response instanceof NoResponseError)) expect((response as RawResponse).status).toBe(503);
      }
    }
    const ready = wiped.process === null ? null : await rawRequest(wiped.http, '/readyz').catch(() => null);
    expect(ready?.status ?? 503).toBe(503);
    const view = await cluster.clusterView();
    for (const shard of view.shards) expect(['n1', 'n2']).toContain(shard.leader);
  });
});
