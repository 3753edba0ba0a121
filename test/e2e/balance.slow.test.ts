/** Hot slot detection and automatic load balancing on real nodes. */
import { afterEach, describe, expect, it } from 'vitest';
import type { BalanceView, HotView, PlanView } from '../../src/kv/client/index.js';
import { slotOfKey } from '../../src/shardctrl/index.js';
import { keysNamed, slotsOf, tagsOfShard } from './support/keys.js';
import { LocalCluster, until } from './support/local-cluster.js';
import { jsonOf, keyPath, rawRequest } from './support/raw-http.js';
import { logMeasurement } from './support/report.js';
import { waitForPlan } from './support/resharding.js';

const TIMEOUT_MS = 60_000;

/** Runs one client per key, which writes the key and reads it back through each node in turn. */
class HotKeyLoad {
  readonly failures: string[] = [];
  requests = 0;
  readonly #endpoints: readonly string[];
  readonly #clients: Promise<void>[];
  #stopped = false;

  constructor(endpoints: readonly string[], keys: readonly string[]) {
    this.#endpoints = endpoints;
    this.#clients = keys.map((key) => this.#run(key));
  }

  async #run(key: string): Promise<void> {
    for (let i = 0; !this.#stopped; i++) {
      const value = `${key} ${Math.floor(i / 4)}`;
      const write = i % 4 === 0;
      const at = this.#endpoints[i % this.#endpoints.length]!;
      const response = await rawRequest(at, keyPath(key), write ? { method: 'PUT', body: value } : {});
      this.requests++;
      const ok = write ? response.status === 200 || response.status === 201 : String(response.body) === value;
      if (!ok) this.failures.push(`${write ? 'PUT' : 'GET'} ${key}: ${response.status} ${response.body}`);
    }
  }

  async stop(): Promise<void> {
    this.#stopped = true;
    await Promise.all(this.#clients);
  }
}

let cluster: LocalCluster;
let load: HotKeyLoad | null = null;
afterEach(async () => {
  await load?.stop();
  load = null;
  await cluster.close();
});

const getJson = async <T>(path: string): Promise<T> => jsonOf<T>(await rawRequest(cluster.endpoints[0]!, path));
const settings = async (body: object): Promise<void> => {
  const response = await rawRequest(cluster.endpoints[2]!, '/v1/admin/balance', {
    method: 'PUT',
    body: JSON.stringify(body),
  });
  expect(response.status).toBe(200);
};

describe('load balancing', () => {
  it('reports a single hot slot with its keys and does not move it', async () => {
    cluster = await LocalCluster.start({ nodes: 3, shards: 2 });
    await settings({ auto: true, hold_s: 1 });
    const [tag] = (await tagsOfShard(cluster, 's1', 'hot', 1)) as [string];
    const slot = slotOfKey(Buffer.from(tag));
    load = new HotKeyLoad(cluster.endpoints, keysNamed(tag, 16));
    const hot = await until('the hot slot', TIMEOUT_MS, async () => {
      const view = await getJson<HotView>('/v1/cluster/hot?limit=3');
      const complete = view.silent_nodes.length === 0 && view.silent_shards.length === 0;
      return complete && (view.slots[0]?.share ?? 0) > 0.9 && view.keys.length === 3 ? view : null;
    });
    expect(hot.slots[0]).toMatchObject({ slot, shard: 's1' });
    for (const { key } of hot.keys) expect(key.startsWith(tag)).toBe(true);
    const { balance } = await until('the balance state to be stuck', TIMEOUT_MS, async () => {
      const view = await cluster.clusterView();
      return view.balance?.state === 'stuck' ? view : null;
    });
    expect(balance!.detail).toContain(`slot ${slot} alone is`);
    expect((await rawRequest(cluster.endpoints[1]!, '/v1/admin/reshard')).status).toBe(404);
    const metrics = String((await rawRequest(cluster.endpoints[0]!, '/metrics')).body);
    expect(metrics).toMatch(/^quorate_shard_reads_per_second\{.*group="s1".*\} \d/m);
    await load.stop();
    expect(load.failures).toEqual([]);
  });

  it('automatically moves some of several hot slots without failing a request', async () => {
    cluster = await LocalCluster.start({ nodes: 3, shards: 2 });
    await settings({ auto: true, hold_s: 5 });
    const tags = await tagsOfShard(cluster, 's1', 'busy', 6);
    load = new HotKeyLoad(
      cluster.endpoints,
      tags.flatMap((tag) => keysNamed(tag, 4)),
    );
    const { id } = await until('a plan', TIMEOUT_MS, async () => {
      const response = await rawRequest(cluster.endpoints[1]!, '/v1/admin/reshard');
      return response.status === 200 ? jsonOf<PlanView>(response) : null;
    });
    const plan = await waitForPlan(cluster, id);
    expect({ state: plan.state, reason: plan.reason }).toEqual({ state: 'done', reason: undefined });
    expect(plan.cause).toMatch(/^automatic: s1 carries \d+ % of the load/);
    expect(plan.moves.every(({ from, to }) => from === 's1' && to === 's2')).toBe(true);
    const moved = plan.moves.flatMap(({ slots }) => [...slotsOf(slots)]);
    const busy = new Set(tags.map((tag) => slotOfKey(Buffer.from(tag))));
    expect(moved.length).toBeGreaterThan(0);
    expect(moved.length).toBeLessThan(6);
    expect(moved.every((slot) => busy.has(slot))).toBe(true);
    const after = await until('the shards to be balanced', TIMEOUT_MS, async () => {
      const view = await getJson<BalanceView>('/v1/admin/balance');
      return view.state === 'balanced' ? view : null;
    });
    for (const { load_share } of after.shards) expect(load_share).toBeLessThan(0.66);
    await load.stop();
    logMeasurement('balanced', {
      moved: moved.length,
      pausesMs: plan.moves.map(({ pause_ms: pauseMs }) => pauseMs),
      requests: load.requests,
    });
    expect(load.failures).toEqual([]);
    expect(load.requests).toBeGreaterThan(500);
  });
});
