/** Sustained overload and automatic balancing on a simulated cluster. */

import { expect, it } from 'vitest';
import { slotOfKey } from '../../../src/shardctrl/index.ts';
import { get, put, SimCluster, unwrap } from '../../support/sim-cluster.ts';
import { keysOfShard } from '../scenarios/helpers.ts';
import { balance, sendLoad, tagsOf } from './helpers.ts';

it('does not move slots to a shard with full disks', async () => {
  const cluster = await SimCluster.healthy({ nodes: 9, shards: 3, seed: 1 });
  await cluster.scheduler.runFor(15_000);
  const { shards, controller } = cluster.node('n1').maps.map!;
  const controllers = controller.members.map(({ node }) => node);
  const counts = shards.map(({ members }) => members.filter(({ node }) => controllers.includes(node)).length);
  // The controller keeps its majority.
  const full = shards[counts.indexOf(Math.min(...counts))]!;
  const at = shards.find(({ id }) => id !== full.id)!.members[0]!.node;
  unwrap(await cluster.settle(cluster.node(at).admin.setBalance({ auto: true, hold_s: 1 }, 3_000)));
  const keys = shards.map(({ id }) => keysOfShard(cluster, id, 'key', 8));
  const filled = full.members.map(({ node }) => cluster.machine(node));
  for (const { disk } of filled) disk.limitTo(disk.usedBytes());
  while (!filled.every(({ log }) => log!.full)) {
    void cluster.send(at, put(keys[full.id - 1]![0]!, 'x'.repeat(10_000)), { timeoutMs: 100 });
    await cluster.scheduler.runFor(1);
  }
  const others = keys.filter((_, i) => shards[i] !== full).flat();
  for (let i = 0; i < 5_000; i++) {
    void cluster.send(at, get(others[i % others.length]!));
    await cluster.scheduler.runFor(5);
  }
  const history = cluster.controller().history();
  const { plan } = unwrap(await cluster.settle(cluster.node(at).admin.balance({}, 3_000)));
  expect(plan.moves.map(({ to }) => to)).toEqual([`s${full.id}`, `s${full.id}`]);
  expect(plan.warnings).toEqual([expect.stringMatching(/cannot start: n\d has too little free disk space/)]);
  expect(history).toEqual([]);
});

it('moves slots off a shard with nearly full disks', async () => {
  const cluster = await SimCluster.healthy({ nodes: 9, shards: 3, seed: 2 });
  await cluster.scheduler.runFor(15_000);
  const full = cluster.node('n1').maps.map!.shards[0]!;
  unwrap(await cluster.settle(cluster.node('n1').admin.setBalance({ auto: true, hold_s: 1 }, 3_000)));
  for (const { node } of full.members) cluster.machine(node).disk.nearlyFull = true;
  const keys = keysOfShard(cluster, full.id, 'key', 8);
  for (let i = 0; i < 5_000; i++) {
    void cluster.send('n1', get(keys[i % keys.length]!));
    await cluster.scheduler.runFor(5);
  }
  await cluster.untilPlanEnds();
  const plan = cluster.controller().latestPlan();
  expect(plan).toMatchObject({ kind: 'balance', status: 'done' });
  expect(new Set(plan?.moves.map(({ from }) => from))).toEqual(new Set([full.id]));
});

const line = async (cluster: SimCluster, id: string) =>
  unwrap(await cluster.settle(cluster.node(id).admin.cluster({}, 2_000))).balance;

it.each([false, true])('reports a hot hash tag that no move can fix (auto: %s)', async (auto) => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
  const [tag] = tagsOf(cluster, 1, 1);
  unwrap(await cluster.settle(cluster.node('n1').admin.setBalance({ auto, hold_s: 15 }, 3_000)));
  await sendLoad(cluster, [`${tag}1`, `${tag}2`], 60, 30);
  const report = await balance(cluster, 'n2');
  expect(report.state).toBe('stuck');
  expect(report.detail).toContain(`slot ${slotOfKey(Buffer.from(tag!))} alone is 100 % of the load`);
  for (const id of ['n1', 'n2', 'n3']) expect(await line(cluster, id)).toMatchObject({ state: 'stuck', auto });
  expect(cluster.controller().history()).toEqual([]);
});

it('runs automatically once enabled, also after a controller failover', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
  const set = await cluster.settle(cluster.node('n3').admin.setBalance({ auto: true, hold_s: 20 }, 3_000));
  expect(unwrap(set)).toEqual({ auto: true, limit_percent: 30, hold_s: 20 });
  const leader = cluster.leaderOf(0)!;
  cluster.kill(leader);
  await cluster.until(() => cluster.leaderOf(0) !== null, 'another leader');
  await cluster.start(leader);
  await cluster.untilHealthy();
  const tags = tagsOf(cluster, 2, 6);
  for (let round = 0; round < 20 && cluster.controller().latestPlan() === null; round++) {
    await sendLoad(cluster, tags, 70, 5);
  }
  const plan = cluster.controller().latestPlan();
  expect(plan).toMatchObject({ kind: 'balance' });
  expect(plan!.cause).toMatch(/^automatic: s2 carries 100 % of the load/);
  await cluster.untilPlanEnds();
  expect((await balance(cluster, 'n1')).auto).toBe(true);
  await sendLoad(cluster, tags, 70, 30);
  expect(cluster.controller().history()).toHaveLength(1);
  expect(cluster.errors).toEqual([]);
});
