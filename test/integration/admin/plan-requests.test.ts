/** A plan's limits and the check of its previewed layout, as a plain HTTP client sees them. */
import { describe, expect, it } from 'vitest';
import type { HttpRequest } from '../../../src/kv/client/index.ts';
import { CONTROLLER_GROUP } from '../../../src/shardctrl/index.ts';
import { SimCluster } from '../../support/sim-cluster.ts';

/** Slot 3300, of the hash tag `{b}`, belongs to s1. */
const MOVE = { slots: '3300', to: 's2' };
const CHANGED = { status: 409, code: 'conflict', reason: 'layout_changed' };

async function clusterWith(options: Partial<Parameters<typeof SimCluster.healthy>[0]> = {}) {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2, ...options });
  /** Returns the response's fields and its status. */
  async function exchange(request: string, body?: object, node = 'n1') {
    const [method = '', path] = request.split(' ');
    const url = `http://${node}/v1/admin/${path}`;
    const headers = { 'Content-Type': 'application/json' };
    const sent = {
      method: method as HttpRequest['method'],
      url,
      headers,
      body: body && Buffer.from(JSON.stringify(body)),
      timeoutMs: 20_000,
    };
    const response = await cluster.http.send(sent);
    return { ...JSON.parse(Buffer.from(response.body).toString()), status: response.status };
  }
  const send = (...args: Parameters<typeof exchange>) => cluster.settle(exchange(...args));
  return { cluster, send, exchange };
}

describe("a plan's limits", () => {
  it('has one latency limit at a time, and a copy limit beside it', async () => {
    const { cluster, send } = await clusterWith();
    const request = { ...MOVE, max_latency_ms: 20, max_rate_bytes: 2_048 };
    const limitsOf = ({ fast, max_latency_ms, max_rate_bytes }: Record<string, unknown>) => [
      fast,
      max_latency_ms,
      max_rate_bytes,
    ];
    const speed = async (body: object) => limitsOf(await send('PUT reshard/p1/speed', body));
    expect(limitsOf(await send('POST move', { ...request, dry_run: true }))).toEqual([undefined, 20, 2_048]);
    expect(limitsOf(await send('POST move', request))).toEqual([undefined, 20, 2_048]);
    expect(await speed({ max_rate_bytes: 4_096 })).toEqual([undefined, 20, 4_096]);
    expect(await speed({ fast: true })).toEqual([true, undefined, 4_096]);
    expect(await speed({ max_rate_bytes: null })).toEqual([true, undefined, undefined]);
    expect(await speed({ max_latency_ms: 500 })).toEqual([undefined, 500, undefined]);
    expect(cluster.controller().latestPlan()).toMatchObject({ maxLatencyMs: 500, fast: false, hadMaxRate: true });
    expect(await speed({ fast: false })).toEqual([undefined, undefined, undefined]);

    const both = { fast: true, max_latency_ms: 20 };
    for (const [route, body] of [
      ['POST reshard', { shards: 3 }],
      ['POST move', MOVE],
      ['POST balance', {}],
      ['POST reshard/p1/undo', {}],
      ['PUT reshard/p1/speed', {}],
    ] as const) {
      const detail = expect.stringContaining('max_latency_ms: cannot be combined with fast');
      expect(await send(route, { ...body, ...both }), route).toMatchObject({ status: 400, detail });
      for (const max_latency_ms of [0, 1.5, '20ms', 60_001])
        expect((await send(route, { ...body, max_latency_ms })).status, route).toBe(400);
    }
  });

  it('applies a new copy limit within seconds, even to a call that would wait for minutes', async () => {
    const { cluster, send } = await clusterWith();
    for (let i = 0; i < 12; i++) await cluster.put('n1', `{b}${i}`, 'v'.repeat(128 * 1024));
    await send('POST move', { ...MOVE, max_rate_bytes: 1_024 });
    const keysAfter = async (ms: number): Promise<number> => {
      await cluster.scheduler.runFor(ms);
      return (await send('GET reshard/p1')).moves[0].keys ?? 0;
    };
    expect(await keysAfter(3_000)).toBe(0);
    await send('PUT reshard/p1/speed', { max_rate_bytes: 128 * 1024 });
    expect(await keysAfter(5_000)).toBeGreaterThan(1);
    await send('PUT reshard/p1/speed', { max_rate_bytes: 1_024 });
    expect(await keysAfter(12_000)).toBeLessThan(6);
    await send('PUT reshard/p1/speed', { max_rate_bytes: null });
    expect(await cluster.untilPlanEnds()).toBeLessThan(3_000);
    expect(cluster.controller().latestPlan()).toMatchObject({ status: 'done', moves: [{ keys: 12, failures: 0 }] });
    expect(cluster.errors).toEqual([]);
  });
});

describe('if_layout', () => {
  it('starts nothing from an outdated preview, on any route', async () => {
    const { cluster, send } = await clusterWith();
    const { layout } = await send('POST reshard', { shards: 3, dry_run: true });
    await send('POST reshard', { shards: 4 });
    await cluster.untilPlanEnds();
    for (const [route, body] of [
      ['reshard', { shards: 3 }],
      ['move', MOVE],
      ['balance', {}],
      ['reshard/p1/undo', {}],
    ] as const)
      expect(await send(`POST ${route}`, { ...body, if_layout: layout }), route).toMatchObject(CHANGED);
    expect(cluster.controller().latestPlan()?.id).toBe('p1');

    const undo = await send('POST reshard/p1/undo', { dry_run: true });
    expect((await send('GET balance')).plan.layout).toBe(undo.layout);
    expect(await send('POST reshard/p1/undo', { if_layout: undo.layout })).toMatchObject({ status: 202, id: 'p2' });
  });

  it('outlasts the death of the leader, and names the plan to a repeated request', async () => {
    const { cluster, send } = await clusterWith({ nodes: 5 });
    const start = { ...MOVE, if_layout: (await send('POST move', { ...MOVE, dry_run: true })).layout };
    cluster.kill(cluster.leaderOf(CONTROLLER_GROUP)!);
    await cluster.scheduler.runFor(5_000);
    const node = cluster.leaderOf(CONTROLLER_GROUP)!;
    expect(await send('POST move', start, node)).toMatchObject({ status: 202, id: 'p1' });
    await cluster.untilPlanEnds();
    const detail = expect.stringContaining('plan p1 (done) has started since');
    expect(await send('POST move', start, node)).toMatchObject({ ...CHANGED, detail });
  });

  it('accepts only one of two concurrent requests, even if the first plan ends at once', async () => {
    const { cluster, send, exchange } = await clusterWith();
    const start = { shards: 2, if_layout: (await send('POST reshard', { shards: 2, dry_run: true })).layout };
    const responses = await cluster.settle(
      Promise.all([exchange('POST reshard', start), exchange('POST reshard', start)]),
    );
    expect(responses.map(({ status }) => status).sort()).toEqual([202, 409]);
  });
});

it('previews a change of weight, and warns of a latency limit that the cluster misses at rest', {
  tags: 'slow',
}, async () => {
  const { cluster, send } = await clusterWith();
  const { balance } = await send('POST reshard', { weights: { s1: 5 }, dry_run: true });
  expect(balance[0]).toMatchObject({ weight_before: 1, weight: 5 });
  for (let i = 0; i < 80; i++) {
    cluster.node('n1').rateController.recordRequest(32);
    await cluster.scheduler.runFor(50);
  }
  const warningsAt = async (limitMs: number) =>
    (await send('POST move', { ...MOVE, max_latency_ms: limitMs, dry_run: true })).warnings;
  expect(await warningsAt(10)).toEqual([expect.stringContaining('would aim at about 64 ms')]);
  expect(await warningsAt(100)).toEqual([]);
});
