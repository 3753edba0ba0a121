/** Moves and membership decisions with a permanently broken link. */
import { expect, it } from 'vitest';
import type { GroupId, NodeId } from '../../../src/raft/index.ts';
import { SlotState } from '../../../src/shardctrl/index.ts';
import { SimCluster, unwrap } from '../../support/sim-cluster.ts';
import { keyIn } from '../migration/isolated-move.ts';

it.each([
  ['frozen', 3, SlotState.Frozen],
  ['copied between disjoint shards', 9, SlotState.Exporting],
])('completes a move whose leaders lose their link while slots are %s', async (_, nodes, phase) => {
  const cluster = await SimCluster.healthy({ nodes, shards: 3, seed: 1 });
  await cluster.scheduler.runFor(15_000);
  const lead = (id: GroupId): NodeId => cluster.leaderOf(id)!;
  const [from, to] = cluster.node('n1').maps.map!.shards;
  const other = [...cluster.machines.keys()].find((id) => id !== lead(from!.id) && id !== lead(to!.id))!;
  const slot = from!.slots[0]![0];
  const key = keyIn(slot);
  expect(await cluster.put(other, key, 'v')).toMatchObject({ kind: 'stored' });
  const order = { slots: `${slot}`, to: `s${to!.id}`, dry_run: false };
  unwrap(await cluster.settle(cluster.node(other).admin.move(order, 5_000)));
  await cluster.until(() => cluster.shard(from!.id).stateOf(slot) === phase, 'the phase');
  cluster.network.partition(lead(from!.id), lead(to!.id));
  // Time to detect the broken link.
  await cluster.scheduler.runFor(15_000);
  expect(await cluster.value(other, key)).toBe('v');
  await cluster.untilPlanEnds();
  expect(cluster.controller().latestPlan()).toMatchObject({ status: 'done' });
  expect(cluster.shard(to!.id).stateOf(slot)).toBe(SlotState.Own);
  expect(await cluster.value(other, key)).toBe('v');
});

it('does not rebuild, but can drain, a node that only the controller leader cannot reach', async () => {
  const cluster = await SimCluster.healthy({ nodes: 5, shards: 4, seed: 1 });
  await cluster.scheduler.runFor(15_000);
  const leader = cluster.leaderOf(0)!;
  const { admin, maps } = cluster.node(leader);
  unwrap(await cluster.settle(admin.changeSettings({ rebuild_after: '300s' }, 5_000)));
  const members = () => maps.map!.shards.map((shard) => shard.members);
  const before = members();
  const other = [...cluster.machines.keys()].find((id) => id !== leader)!;
  cluster.network.partition(leader, other);
  await cluster.scheduler.runFor(600_000);
  expect(members()).toEqual(before);
  unwrap(await cluster.settle(admin.removeNode({ id: other }, 5_000)));
  await cluster.until(() => maps.map!.gone.includes(other), 'the node to leave', 300_000);
  expect(cluster.node(other).host.groups()).toEqual([]);
});
