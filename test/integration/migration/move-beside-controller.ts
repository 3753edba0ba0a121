/** A slot that moves between two shards, in a cluster whose controller loses its majority with the nodes of a third one. */
import { expect } from 'vitest';
import type { GroupId, NodeId } from '../../../src/raft/index.js';
import { SlotState, slotOfKey } from '../../../src/shardctrl/index.js';
import { SimCluster, unwrap } from '../../support/sim-cluster.js';

export interface MoveBesideController {
  readonly cluster: SimCluster;
  readonly from: { readonly id: GroupId; readonly nodes: readonly NodeId[] };
  readonly to: { readonly id: GroupId; readonly nodes: readonly NodeId[] };
  /** Of the third shard: most of the controller's members among them, and nobody of the other two. */
  readonly doomed: readonly NodeId[];
  readonly slot: number;
  /** In that slot; its value is 'v'. */
  readonly key: string;
  /** Of the source. */
  readonly at: NodeId;
}

export function keyIn(slot: number): string {
  for (let i = 0; ; i++) if (slotOfKey(Buffer.from(`key-${i}`)) === slot) return `key-${i}`;
}

/** The move has been granted, and has just begun. */
export async function moveBesideController(seed: number): Promise<MoveBesideController> {
  const cluster = await SimCluster.healthy({ nodes: 9, shards: 3, seed });
  await cluster.scheduler.runFor(15_000);
  const map = cluster.node('n1').maps.map!;
  const controllers = map.controller.members.map(({ node }) => node);
  const shards = map.shards.map(({ id, slots, members }) => ({ id, slots, nodes: members.map(({ node }) => node) }));
  const third = shards.find(
    ({ nodes }) => nodes.filter((node) => controllers.includes(node)).length * 2 > controllers.length,
  )!;
  const [from, to] = shards.filter((shard) => shard !== third) as [(typeof shards)[0], (typeof shards)[0]];
  expect([...from.nodes, ...to.nodes].filter((node) => third.nodes.includes(node))).toEqual([]);
  const slot = from.slots[0]![0];
  const [key, at] = [keyIn(slot), from.nodes[0]!];
  expect(await cluster.put(at, key, 'v')).toMatchObject({ kind: 'stored' });
  const order = { slots: `${slot}`, to: `s${to.id}`, dry_run: false };
  unwrap(await cluster.settle(cluster.node(at).admin.move(order, 5_000)));
  return { cluster, from, to, doomed: third.nodes, slot, key, at };
}

/** The slot takes writes at `at` while nodes are away; with all of them back the move is carried out, and has lost nothing. */
export async function endsWell(
  { cluster, to, slot, key }: MoveBesideController,
  at: NodeId,
  away: Iterable<NodeId>,
): Promise<void> {
  expect(await cluster.put(at, key, 'w')).toMatchObject({ kind: 'stored' });
  for (const node of away) await cluster.start(node);
  await cluster.untilPlanEnds();
  expect(cluster.controller().latestPlan()).toMatchObject({ status: 'done' });
  expect(await cluster.value(at, key)).toBe('w');
  expect(cluster.shard(to.id).stateOf(slot)).toBe(SlotState.Own);
}
