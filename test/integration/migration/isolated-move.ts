/** A single-slot move in a cluster where the controller can lose its quorum without affecting either shard. */
import { expect } from 'vitest';
import type { GroupId, NodeId } from '../../../src/raft/index.ts';
import { SlotState, slotOfKey } from '../../../src/shardctrl/index.ts';
import { SimCluster, unwrap } from '../../support/sim-cluster.ts';

export interface IsolatedMove {
  readonly cluster: SimCluster;
  readonly from: { readonly id: GroupId; readonly nodes: readonly NodeId[] };
  readonly to: { readonly id: GroupId; readonly nodes: readonly NodeId[] };
  /** Nodes that host a majority of the controller, and neither the source nor the destination. */
  readonly controllerMajority: readonly NodeId[];
  readonly slot: number;
  /** A key in `slot` with the value 'v'. */
  readonly key: string;
  /** A node of the source. */
  readonly at: NodeId;
}

export function keyIn(slot: number): string {
  for (let i = 0; ; i++) if (slotOfKey(Buffer.from(`key-${i}`)) === slot) return `key-${i}`;
}

export async function startIsolatedMove(seed: number): Promise<IsolatedMove> {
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
  return { cluster, from, to, controllerMajority: third.nodes, slot, key, at };
}

/** Checks that the slot accepts a write, restarts the stopped nodes, and checks that the move completes with it. */
export async function expectMoveCompletes(
  { cluster, to, slot, key }: IsolatedMove,
  at: NodeId,
  stopped: Iterable<NodeId>,
): Promise<void> {
  expect(await cluster.put(at, key, 'w')).toMatchObject({ kind: 'stored' });
  for (const node of stopped) await cluster.start(node);
  await cluster.untilPlanEnds();
  expect(cluster.controller().latestPlan()).toMatchObject({ status: 'done' });
  expect(await cluster.value(at, key)).toBe('w');
  expect(cluster.shard(to.id).stateOf(slot)).toBe(SlotState.Own);
}
