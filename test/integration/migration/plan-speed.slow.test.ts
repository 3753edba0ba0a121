/** Plans on a cluster whose clients leave nothing to spare, so that every throttle is at its minimum. */
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { FairShare } from '../../../src/kv/cluster/throttle/fair-share.ts';
import { RateController } from '../../../src/kv/cluster/throttle/rate-controller.ts';
import type { WorkKind } from '../../../src/kv/cluster/throttle/work.ts';
import { put, SimCluster, unwrap } from '../../support/sim-cluster.ts';

const MIB = 2 ** 20;
const VALUE = 'v'.repeat(128 * 1024);
/** Slot 3300 belongs to s1. */
const MOVE = { slots: '3300', to: 's2', dry_run: false };

beforeEach(() => {
  vi.spyOn(RateController.prototype, 'rate', 'get').mockImplementation(function (this: RateController) {
    return this.minRate;
  });
  // A simulated step takes almost no time, so the fair share would allow almost any rate.
  vi.spyOn(FairShare.prototype, 'turnMs').mockReturnValue(Number.POSITIVE_INFINITY);
});
afterEach(() => vi.restoreAllMocks());

async function clusterWith(mib: number, { nodes = 3, shards = 2 } = {}) {
  const cluster = await SimCluster.healthy({ nodes, shards });
  for (let i = 0; i < 8 * mib; i++) await cluster.put('n1', `{b}${i}`, VALUE);
  const { admin } = cluster.node('n1');
  const call = async <T>(pending: Promise<Parameters<typeof unwrap<T>>[0]>) => unwrap(await cluster.settle(pending));
  const mibOf = (kind: WorkKind) => cluster.nodes.reduce((sum, node) => sum + node.throttle.stats[kind].bytes, 0) / MIB;
  return { cluster, admin, call, mibOf };
}

/** For each node, whether it makes a large piece of such work wait. */
async function isPaced(cluster: SimCluster, kind: WorkKind, group: number): Promise<boolean[]> {
  const jobs = cluster.nodes.map(({ throttle }) => throttle.start(kind, { group }));
  const pending = jobs.map(() => true);
  for (const [i, job] of jobs.entries()) void job.pace({ rows: 0, bytes: 100 * MIB }).then(() => (pending[i] = false));
  await cluster.scheduler.runFor(1_500);
  const paced = [...pending];
  for (const job of jobs) job.cancel();
  return paced;
}

it('changes the speed of a running copy in both directions', async () => {
  const { cluster, admin, call, mibOf } = await clusterWith(30);
  const { id } = await call(admin.move({ ...MOVE, max_rate_bytes: 4 * MIB }, 5_000));
  const rateAfter = async (fast: boolean): Promise<number> => {
    expect((await call(admin.setPlanSpeed({ id, fast }, 5_000))).fast).toBe(fast || undefined);
    await cluster.scheduler.runFor(1_000);
    const before = mibOf('copy');
    await cluster.scheduler.runFor(2_000);
    return (mibOf('copy') - before) / 2;
  };
  expect(await rateAfter(false)).toBeLessThan(1.5);
  expect(await rateAfter(true)).toBeGreaterThan(3);
  expect(await rateAfter(false)).toBeLessThan(1.5);
  await cluster.untilPlanEnds();
  expect(cluster.errors).toEqual([]);
});

it("lifts the target on every node for the plan's cleanup, and for no other work", async () => {
  const { cluster, admin, call } = await clusterWith(10, { nodes: 3, shards: 3 });
  const { id } = await call(admin.move({ ...MOVE, fast: true }, 5_000));
  expect(await cluster.untilPlanEnds()).toBeLessThan(3_000);
  const [all, none] = [Array(3).fill(true), Array(3).fill(false)];
  expect(await isPaced(cluster, 'cleanup', 1)).toEqual(none);
  expect(await isPaced(cluster, 'cleanup', 3)).toEqual(all);
  for (const kind of ['snapshot', 'verify', 'backup', 'reclaim'] as const)
    expect(await isPaced(cluster, kind, 1), kind).toEqual(all);
  await call(admin.setPlanSpeed({ id, fast: false }, 5_000));
  await cluster.scheduler.runFor(3_000);
  expect(await isPaced(cluster, 'cleanup', 1)).toEqual(all);

  await call(admin.setPlanSpeed({ id, fast: true }, 5_000));
  await call(admin.move({ ...MOVE, to: 's1' }, 5_000));
  expect(await cluster.untilPlanEnds()).toBeGreaterThan(8_000);
  expect(await cluster.settle(admin.setPlanSpeed({ id, fast: true }, 5_000))).toMatchObject({
    error: { code: 'conflict' },
  });
  expect(await cluster.settle(admin.setPlanSpeed({ id: 'p9', fast: true }, 5_000))).toMatchObject({
    error: { code: 'not_found' },
  });
});

it("makes a plan's latency limit the target of every node, for as long as its work runs", async () => {
  const { cluster, admin, call } = await clusterWith(30, { nodes: 4 });
  const whenTargetsAre = (targetMs: number) =>
    cluster.until(
      () => cluster.nodes.every(({ rateController }) => rateController.targetMs === targetMs),
      `a target of ${targetMs} ms`,
      10_000,
    );
  const { id } = await call(admin.move({ ...MOVE, max_latency_ms: 400 }, 5_000));
  await whenTargetsAre(400);
  await call(admin.setPlanSpeed({ id, max_latency_ms: 300 }, 5_000));
  await whenTargetsAre(300);
  expect(await isPaced(cluster, 'cleanup', 1)).toEqual(Array(4).fill(true));
  await cluster.untilPlanEnds();
  await whenTargetsAre(50);
});

it('lifts the target for the snapshots of a plan that adds replicas', async () => {
  const { cluster, admin, call } = await clusterWith(1, { nodes: 4, shards: 1 });
  const { id } = await call(admin.reshard({ shards: 1, replicas: 4, dry_run: false, fast: true }, 5_000));
  await call(admin.pausePlan({ id }, 5_000));
  expect(await isPaced(cluster, 'snapshot', 1)).toEqual(Array(4).fill(false));
});

it('forecasts a large slot with four writers within its range, and corrects the estimate', async () => {
  const { cluster, admin, call } = await clusterWith(30);
  let isRunning = true;
  const writing = [0, 1, 2, 3].map(async () => {
    while (isRunning) {
      await cluster.send('n1', put(`{b}${cluster.random.int(0, 239)}`, VALUE));
      await new Promise<void>((resolve) => cluster.scheduler.after(1_500, resolve));
    }
  });
  // The forecast takes a low limit to mean the minimum rate.
  const { predicted } = await call(admin.move({ ...MOVE, dry_run: true, max_latency_ms: 1 }, 5_000));
  const { id } = await call(admin.move(MOVE, 5_000));
  await cluster.scheduler.runFor(15_000);
  const early = await call(admin.plan({ id }, 5_000));
  await cluster.scheduler.runFor(17_000);
  const catchingUp = await call(admin.plan({ id }, 5_000));
  const remainingMs = await cluster.untilPlanEnds();
  isRunning = false;
  await cluster.settle(Promise.all(writing));
  const expectWithin = (ms: number, min: number | null | undefined, max: number | null | undefined): void => {
    expect(ms).toBeGreaterThan(min!);
    expect(ms).toBeLessThan(max!);
  };
  expectWithin(32_000 + remainingMs, predicted!.time_ms_min, predicted!.time_ms_max);
  expectWithin(17_000 + remainingMs, early.eta_ms! / 1.4, early.eta_ms! * 1.1);
  // The scan has ended. The estimate does not know that the last changes go faster.
  expectWithin(catchingUp.eta_ms!, remainingMs, remainingMs + 5_000);
  expectWithin(17_000 + remainingMs, early.eta_ms_min, early.eta_ms_max);
});
