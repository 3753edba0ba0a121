/** Tests the time estimates and pause times of running plans. */
import { expect, it } from 'vitest';
import { planView } from '../../../src/kv/server/admin/plans/plan-view.ts';
import { MemoryController, receiptOf } from '../../shardctrl/support/memory-controller.ts';
import { SimCluster, unwrap } from '../../support/sim-cluster.ts';

/** Starts a move of all of s1 that takes about 10 s, and waits for two batches. */
async function startMove(cluster: SimCluster): Promise<string> {
  for (const id of cluster.machines.keys()) await cluster.start(id);
  await cluster.untilHealthy();
  for (let i = 0; i < 60; i++) await cluster.put('n1', `key-${i}`, 'v'.repeat(100_000));
  const slots = cluster
    .node('n1')
    .maps.shard(1)!
    .slots.map(([a, b]) => `${a}-${b}`)
    .join();
  const request = { slots, to: 's2', dry_run: false, max_rate_bytes: 500_000 };
  const { id } = unwrap(await cluster.settle(cluster.node('n1').admin.move(request, 5_000)));
  await batches(cluster, id, 2);
  return id;
}

const batches = (cluster: SimCluster, id: string, count: number): Promise<unknown> =>
  cluster.until(() => (cluster.controller().plan(id)?.receipts ?? 0) >= count, `${count} batches`);

const etaAt = async (cluster: SimCluster, node: string, id: string): Promise<number | null> =>
  unwrap(await cluster.settle(cluster.node(node).admin.plan({ id }, 5_000))).moves[0]!.eta_ms;

it('estimates correctly on a node whose wall clock is three hours ahead', async () => {
  const cluster = new SimCluster({ nodes: 3, shards: 2 });
  cluster.machine('n3').wallOffsetMs = 3 * 3_600_000;
  const id = await startMove(cluster);
  for (const node of ['n1', 'n3']) expect(await etaAt(cluster, node, id)).toBeLessThan(60_000);
});

it('excludes paused time from the estimate', async () => {
  const cluster = new SimCluster({ nodes: 3, shards: 2 });
  const id = await startMove(cluster);
  const control = async (action: 'pause' | 'resume'): Promise<void> => {
    unwrap(await cluster.settle(cluster.node('n1').admin[`${action}Plan`]({ id }, 5_000)));
  };
  await control('pause');
  await cluster.scheduler.runFor(600_000);
  await control('resume');
  await batches(cluster, id, (cluster.controller().plan(id)?.receipts ?? 0) + 1);
  expect(await etaAt(cluster, 'n1', id)).toBeLessThan(60_000);
});

it('reports pauses in whole milliseconds', async () => {
  const cluster = new SimCluster({ nodes: 3, shards: 2 });
  const id = await startMove(cluster);
  const { pause_ms: pauseMs } = unwrap(await cluster.settle(cluster.node('n1').admin.plan({ id }, 5_000))).moves[0]!;
  expect(pauseMs).toBeGreaterThan(0);
  expect(pauseMs).toBe(Math.round(pauseMs!));
});

it('gives no estimate for a cancelled plan', async () => {
  const controller = await MemoryController.cluster(3, 2);
  controller.apply({ kind: 'move', slots: [[0, 99]], to: 2 }, 10_000);
  for (const [slots, atMs] of [
    [[[0, 9]], 10_000],
    [[[10, 19]], 12_000],
  ] as const) {
    const started = controller.apply({ kind: 'start_batch', plan: 'p1', planMove: 'm1', slots }, atMs);
    if (started.kind !== 'batch_started') throw new Error(JSON.stringify(started));
    if (atMs === 10_000) controller.apply({ kind: 'publish', move: started.move, receipt: receiptOf() }, 11_000);
  }
  const etaMs = () =>
    planView(controller.latest, controller.machine.batches(), { nowMs: () => 12_000, dateOf: String }).moves[0]!.eta_ms;
  expect(etaMs()).toBe(18_000);
  controller.apply({ kind: 'plan_control', plan: 'p1', action: 'cancel' }, 12_000);
  expect(etaMs()).toBeNull();
});

it('never says that no time is left while slots remain', async () => {
  const controller = await MemoryController.cluster(3, 2);
  controller.apply({ kind: 'move', slots: [[0, 999]], to: 2 }, 10_000);
  controller.apply({ kind: 'start_batch', plan: 'p1', planMove: 'm1', slots: [[0, 9]] }, 10_000);
  // All of the data is in the first batch.
  const progress = { cursor: null, keys: 10, bytes: 500, moveBytes: 500 };
  controller.apply({ kind: 'batch_progress', move: controller.index, progress }, 11_000);
  const { machine } = controller;
  const view = planView(machine.plan('p1')!, machine.batches(), { nowMs: () => 12_000, dateOf: String });
  expect(Math.min(view.eta_ms_min!, view.moves[0]!.eta_ms!)).toBeGreaterThan(0);
});
