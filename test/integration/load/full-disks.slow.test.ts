/** Automatic balancing with full disks. A full shard rejects writes and so looks underloaded. */
import { expect, it } from 'vitest';
import { containsSlot, slotOfKey } from '../../../src/shardctrl/index.js';
import { get, put, SimCluster, unwrap } from '../../support/sim-cluster.js';

/** Keys in `count` slots of the shard. */
function keysOf(cluster: SimCluster, shard: number, count: number): string[] {
  const { slots } = cluster.node('n1').maps.shard(shard)!;
  const keys: string[] = [];
  for (let i = 0; keys.length < count; i++) {
    if (containsSlot(slots, slotOfKey(Buffer.from(`key${i}`)))) keys.push(`key${i}`);
  }
  return keys;
}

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
  const keys = shards.map(({ id }) => keysOf(cluster, id, 8));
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
  expect(history).toEqual([]);
});

it('moves slots off a shard with nearly full disks', async () => {
  const cluster = await SimCluster.healthy({ nodes: 9, shards: 3, seed: 2 });
  await cluster.scheduler.runFor(15_000);
  const full = cluster.node('n1').maps.map!.shards[0]!;
  unwrap(await cluster.settle(cluster.node('n1').admin.setBalance({ auto: true, hold_s: 1 }, 3_000)));
  for (const { node } of full.members) cluster.machine(node).disk.nearlyFull = true;
  const keys = keysOf(cluster, full.id, 8);
  for (let i = 0; i < 5_000; i++) {
    void cluster.send('n1', get(keys[i % keys.length]!));
    await cluster.scheduler.runFor(5);
  }
  await cluster.untilPlanEnds();
  const plan = cluster.controller().latestPlan();
  expect(plan).toMatchObject({ kind: 'balance', status: 'done' });
  expect(new Set(plan?.moves.map(({ from }) => from))).toEqual(new Set([full.id]));
});
