/** Load reporting and balancing on a simulated cluster. */

import { describe, expect, it } from 'vitest';
import type { AdminContext } from '../../../src/kv/server/admin/admin-context.ts';
import { dryRunBalance } from '../../../src/kv/server/admin/plans/dry-run.ts';
import { slotOfKey } from '../../../src/shardctrl/index.ts';
import { mapOf } from '../../shardctrl/support/map-of.ts';
import { SimClock, SimScheduler } from '../../support/clock.ts';
import { errorOf, SimCluster, unwrap } from '../../support/sim-cluster.ts';
import { keyOn, send, transfer } from '../txn/helpers.ts';
import { balance, sendLoad, tagsOf } from './helpers.ts';

const hot = async (cluster: SimCluster, id: string, limit = 10) =>
  unwrap(await cluster.settle(cluster.node(id).admin.hot({ limit }, 3_000)));

describe('hot slots and keys', () => {
  it('match the client load on every node', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 2 });
    const [first, second] = tagsOf(cluster, 1, 2) as [string, string];
    await sendLoad(cluster, [`${first}a`, `${first}b`, `${second}c`], 30, 30);
    for (const id of ['n1', 'n4']) {
      const report = await hot(cluster, id);
      expect(report.slots.map(({ slot, shard }) => [slot, shard])).toEqual([
        [slotOfKey(Buffer.from(first)), 's1'],
        [slotOfKey(Buffer.from(second)), 's1'],
      ]);
      const [most, less] = report.slots as [(typeof report.slots)[0], (typeof report.slots)[0]];
      expect(most.share).toBeCloseTo(2 / 3, 1);
      expect(Math.abs(most.reads_per_s + most.writes_per_s - 20)).toBeLessThan(2);
      expect(Math.abs(less.reads_per_s + less.writes_per_s - 10)).toBeLessThan(1);
      const loads = report.shards.map(({ share }) => share);
      expect(loads).toEqual([1, 0]);
      expect(report.keys.map(({ key }) => String(key)).sort()).toEqual([`${first}a`, `${first}b`, `${second}c`]);
      for (const key of report.keys) {
        expect(key.slot).toBe(slotOfKey(Buffer.from(key.key, key.key_encoding)));
        expect(Math.abs(key.requests_per_s - 10)).toBeLessThan(key.error_per_s + 1);
      }
      expect([report.silent_nodes, report.silent_shards]).toEqual([[], []]);
      expect((await hot(cluster, id, 1)).slots).toHaveLength(1);
    }
    const { shards } = unwrap(await cluster.settle(cluster.node('n4').admin.cluster({}, 2_000)));
    expect(shards[0]!.writes_per_s).toBeCloseTo(10, -1);
    expect(shards[1]).toMatchObject({ reads_per_s: 0, writes_per_s: 0 });
  });

  it('agree with the status and the statistics soon after the load has changed', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
    await cluster.scheduler.runFor(30_000);
    await sendLoad(cluster, ['k'], 30, 12);
    const { admin } = cluster.node('n2');
    const { shards } = unwrap(await cluster.settle(admin.cluster({}, 2_000)));
    const { slots } = unwrap(await cluster.settle(admin.hot({ limit: 1, recent: true }, 2_000)));
    const { samples } = unwrap(await cluster.settle(admin.stats({ window_s: 10 }, 2_000)));
    const charted = samples.reduce((sum, sample) => sum + sample.key_writes_per_s, 0) / samples.length;
    for (const rate of [shards[0]!.writes_per_s!, slots[0]!.writes_per_s, charted])
      expect(Math.abs(rate - 10)).toBeLessThan(1);
  });

  it('name the key that transactions wait for, until the waits have ended', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 3 });
    const stock = keyOn(cluster, 3, 'stock');
    const orders = Array.from({ length: 12 }, (_, i) => keyOn(cluster, 1 + (i % 2), `order-${i}-`));
    // The commits of s2 hold the lock for several of s1's round trips. Equally fast shards can take turns without waiting.
    cluster.network.interfaceDelayMs.set(cluster.leaderOf(2)!, 10);
    const keepOrdering = async (order: string): Promise<void> => {
      for (let i = 0; i < 10; i++) await send(cluster, transfer(order, stock));
    };
    await cluster.settle(Promise.all(orders.map(keepOrdering)));
    const contended = async (id: string, recent: boolean) =>
      unwrap(await cluster.settle(cluster.node(id).admin.hot({ limit: 10, recent }, 3_000))).contended_keys;
    const expected = [{ key: stock, shard: 's3' }];
    for (const id of ['n1', 'n2', 'n3']) expect(await contended(id, true)).toMatchObject(expected);
    await cluster.scheduler.runFor(11_000);
    expect(await contended('n1', true)).toEqual([]);
    expect(await contended('n1', false)).toMatchObject(expected);
  });

  it('list unresponsive nodes and leaderless shards', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
    const dead = cluster.leaderOf(1)!;
    const survivor = ['n1', 'n2', 'n3'].find((id) => id !== dead && id !== cluster.leaderOf(2))!;
    cluster.kill(dead);
    const report = await hot(cluster, survivor);
    expect(report.silent_nodes).toEqual([dead]);
    expect(report.silent_shards).toContain('s1');
    await cluster.until(() => [1, 2].every((group) => cluster.leaderOf(group) !== null), 'leaders');
    expect(await hot(cluster, survivor)).toMatchObject({ silent_nodes: [dead], silent_shards: [] });
  });
});

describe('balancing', () => {
  it('moves slots and their load on request', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 2 });
    const tags = tagsOf(cluster, 1, 6);
    // The load writes only two of the keys, and the bytes would be uneven if both ended up on one shard.
    for (const tag of tags) await cluster.put('n1', tag, 'value');
    await sendLoad(cluster, tags, 70, 20);
    const report = await balance(cluster, 'n4');
    expect(report).toMatchObject({ auto: false, state: 'watching', limit_percent: 30, silent_shards: [] });
    expect(report.detail).toContain('s1 carries 100 % of the load (fair: 50 %)');
    expect(report.shards.map(({ load_share }) => load_share)).toEqual([1, 0]);
    expect(report.plan.moves).toMatchObject([{ from: 's1', to: 's2', slot_count: 3 }]);
    const dry = unwrap(await cluster.settle(cluster.node('n2').admin.startBalance({ dry_run: true }, 3_000)));
    expect([dry.state, dry.moves]).toEqual(['planned', report.plan.moves]);
    expect(cluster.controller().history()).toEqual([]);

    const { admin } = cluster.node('n4');
    const started = unwrap(await cluster.settle(admin.startBalance({ dry_run: false, max_pause_ms: 700 }, 3_000)));
    expect(started).toMatchObject({ state: 'running', cause: 'requested by an operator: s1 was overloaded' });
    const again = await cluster.settle(admin.startBalance({ dry_run: false }, 3_000));
    expect(errorOf(again).code).toBe('conflict');
    await cluster.untilPlanEnds();
    expect(cluster.controller().latestPlan()).toMatchObject({ kind: 'balance', status: 'done', maxPauseMs: 700 });
    await sendLoad(cluster, tags, 70, 10);
    const after = await balance(cluster, 'n1');
    expect(after).toMatchObject({ state: 'balanced', overloaded_s: null, plan: { moves: [] } });
    for (const { load_share } of after.shards) expect(load_share).toBeCloseTo(0.5, 1);
    const nothing = unwrap(await cluster.settle(admin.startBalance({ dry_run: false }, 3_000)));
    expect(nothing).toMatchObject({ state: 'planned', moves: [] });
    expect(nothing.warnings![0]).toMatch(/^nothing to move: no shard is more than/);
    expect(cluster.controller().history()).toHaveLength(1);
  });

  it('fails within the deadline if the controller has no quorum', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 2, replicas: 2 });
    for (const id of ['n1', 'n2', 'n3']) if (id !== 'n1') cluster.kill(id);
    await cluster.scheduler.runFor(5_000);
    for (const id of ['n1', 'n4']) {
      const { admin } = cluster.node(id);
      const fromMs = cluster.scheduler.nowMs;
      expect(errorOf(await cluster.settle(admin.balance({}, 1_000))).code).toBe('unavailable');
      expect(errorOf(await cluster.settle(admin.startBalance({ dry_run: false }, 1_000))).code).toBe('unavailable');
      const set = await cluster.settle(admin.setBalance({ auto: true }, 1_000));
      expect(errorOf(set).code).toMatch(/^(no_leader|outcome_unknown)$/);
      expect(cluster.scheduler.nowMs - fromMs).toBeLessThan(3_500);
      expect((await hot(cluster, id)).silent_nodes).toEqual(['n2', 'n3']);
    }
  });
});

it('omits slots from a balance preview that a running plan has already moved', async () => {
  const members = ['n1', 'n2', 'n3'];
  const map = mapOf(members, [members, members]);
  const [s1, s2] = map.shards;
  const moved = {
    ...map,
    shards: [
      { ...s1!, slots: [[20, 8_191]] as const },
      { ...s2!, slots: [[0, 19]] as const },
    ],
  };
  const capacity = { map: moved, disks: new Map(), maxReplicas: () => 10 };
  const context = {
    clock: new SimClock(new SimScheduler()),
    clusterClock: { unixMs: () => 0 },
    shards: { slotStats: async () => [] },
    controller: { pace: async () => null, map: async () => ({ map: moved, retired: [], histories: [] }) },
    maps: { map: null },
    diskUse: { measure: async () => ({ map: moved, healthy: () => true, capacity }) },
    liveness: { roundTripsMs: () => [] },
    throttle: { isLimiting: false, forecastMs: () => 0 },
  } as unknown as AdminContext;
  const limits = { maxPauseMs: 5_000, maxRate: null };
  const shown = async (slots: readonly [number, number]) =>
    unwrap(await dryRunBalance(context, [{ from: 1, to: 2, slots: [slots] }], limits, 1_000)).moves;
  expect(await shown([10, 29])).toMatchObject([{ from: 's1', to: 's2', slots: '20-29' }]);
  expect(await shown([10, 19])).toEqual([]);
});
