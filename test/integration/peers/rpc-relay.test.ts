/** The link between two nodes stays broken while the other nodes reach both. */
import { describe, expect, it } from 'vitest';
import { type GroupId, type NodeId } from '../../../src/raft/index.js';
import { SlotState } from '../../../src/shardctrl/index.js';
import { SimCluster, unwrap } from '../../support/sim-cluster.js';
import { keyIn } from '../migration/isolated-move.js';

it.each([
  ['frozen', 3, SlotState.Frozen],
  ['copied between disjoint shards', 9, SlotState.Exporting],
])(
  'completes a move whose leaders lose their link while slots are %s',
  async (_, nodes, phase) => {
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
  },
  120_000,
);

const HOURS_MS = 5 * 3_600_000;
type Link = (cluster: SimCluster, from: NodeId, to: NodeId) => void;
/** Each direction has its own connection, so a firewall or DNS error can break just one. */
const links: [string, Link][] = [
  ['in both directions', ({ network }, from, to) => network.partition(from, to)],
  ['outbound', ({ network }, from, to) => network.sever(from, to, HOURS_MS)],
  ['inbound', ({ network }, from, to) => network.sever(to, from, HOURS_MS)],
];

describe.each(links)('a node whose link to a leader is broken %s', (_, breakLink) => {
  const broken = async (group: GroupId) => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 3, seed: 1 });
    await cluster.scheduler.runFor(15_000);
    const leader = cluster.leaderOf(group)!;
    const entry = [...cluster.machines.keys()].find((id) => id !== leader)!;
    breakLink(cluster, entry, leader);
    // Time to detect the broken link.
    await cluster.scheduler.runFor(15_000);
    expect(cluster.leaderOf(group)).toBe(leader);
    return { cluster, leader, entry, key: keyIn(cluster.node('n1').maps.shard(1)!.slots[0]![0]) };
  };

  it('forwards writes', async () => {
    const { cluster, leader, entry, key } = await broken(1);
    for (const value of ['a', 'b', 'c']) expect(await cluster.put(entry, key, value)).toMatchObject({ kind: 'stored' });
    expect(await cluster.value(leader, key)).toBe('c');
  }, 60_000);

  it('forwards controller commands', async () => {
    const { cluster, entry } = await broken(0);
    const { admin } = cluster.node(entry);
    const changed = await cluster.settle(admin.changeSettings({ rebuild_after: '600s' }, 5_000));
    expect(unwrap(changed)).toEqual({ rebuild_after: '10m' });
  }, 60_000);

  it('reads and lists without delay', async () => {
    const { cluster, leader, entry, key } = await broken(1);
    await cluster.put(leader, key, 'v');
    const fromMs = cluster.scheduler.nowMs;
    expect(await cluster.value(entry, key)).toBe('v');
    const range = { start: Buffer.alloc(0), end: null, limit: 10, keysOnly: true, maxStalenessMs: null };
    const context = { timeoutMs: 8_000, noForward: false, requestId: 'test' };
    const listing = cluster.node(entry).kv.list({ ...range, kind: 'list', consistency: 'linearizable' }, context);
    expect(await cluster.settle(listing)).toMatchObject({ kind: 'page', items: [{ key: Buffer.from(key) }] });
    expect(cluster.scheduler.nowMs - fromMs).toBeLessThan(200);
  }, 60_000);

  it('reports all shards as available', async () => {
    const { cluster, leader, entry } = await broken(0);
    const view = unwrap(await cluster.settle(cluster.node(entry).admin.cluster({}, 5_000)));
    expect(view.health).toBe(`${leader} is unreachable from ${entry} but reachable from other nodes`);
    expect([view.controller.leader, view.missing_replicas]).toEqual([leader, []]);
    expect(view.shards.map(({ state }) => state)).toEqual(['ok', 'ok', 'ok']);
  }, 60_000);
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
}, 120_000);
