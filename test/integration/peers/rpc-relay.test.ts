/** The link between two nodes stays broken while the other nodes reach both. */
import { describe, expect, it, vi } from 'vitest';
import type { GroupId, NodeId } from '../../../src/raft/index.ts';
import { SimCluster, unwrap } from '../../support/sim-cluster.ts';
import { keyIn } from '../migration/isolated-move.ts';

const HOURS_MS = 5 * 3_600_000;
type Link = (cluster: SimCluster, from: NodeId, to: NodeId) => void;
/** Each direction has its own connection, so a firewall or DNS error can break just one. */
const links: [string, Link][] = [
  ['in both directions', ({ network }, from, to) => network.partition(from, to)],
  ['outbound', ({ network }, from, to) => network.sever(from, to, HOURS_MS)],
  ['inbound', ({ network }, from, to) => network.sever(to, from, HOURS_MS)],
];

describe.each(links)('a node whose link to a leader is broken %s', (direction, breakLink) => {
  const broken = async (group: GroupId) => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 3, seed: 1 });
    await cluster.scheduler.runFor(15_000);
    const leader = cluster.leaderOf(group)!;
    const entry = [...cluster.machines.keys()].find((id) => id !== leader)!;
    // Degraded nodes would pass their leaderships to the third one, and nothing would need the relay.
    for (const { health } of cluster.nodes) vi.spyOn(health, 'problemsOf').mockReturnValue([]);
    breakLink(cluster, entry, leader);
    // Time to detect the broken link.
    await cluster.scheduler.runFor(15_000);
    expect(cluster.leaderOf(group)).toBe(leader);
    return { cluster, leader, entry, key: keyIn(cluster.node('n1').maps.shard(1)!.slots[0]![0]) };
  };

  it('forwards writes', { tags: direction === 'in both directions' ? [] : 'slow' }, async () => {
    const { cluster, leader, entry, key } = await broken(1);
    for (const value of ['a', 'b', 'c']) expect(await cluster.put(entry, key, value)).toMatchObject({ kind: 'stored' });
    expect(await cluster.value(leader, key)).toBe('c');
  });

  it('forwards controller commands', { tags: 'slow' }, async () => {
    const { cluster, entry } = await broken(0);
    const { admin } = cluster.node(entry);
    const changed = await cluster.settle(admin.changeSettings({ rebuild_after: '600s' }, 5_000));
    expect(unwrap(changed)).toEqual({
      rebuild_after: '10m',
      auto_replace: false,
      auto_split_bytes: null,
      verify_every: '24h',
      audit_writes: [],
    });
  });

  it('reads and lists without delay', { tags: 'slow' }, async () => {
    const { cluster, leader, entry, key } = await broken(1);
    await cluster.put(leader, key, 'v');
    const fromMs = cluster.scheduler.nowMs;
    expect(await cluster.value(entry, key)).toBe('v');
    const range = { start: Buffer.alloc(0), end: null, limit: 10, keysOnly: true, maxStalenessMs: null };
    const context = { timeoutMs: 8_000, noForward: false, requestId: 'test' };
    const listing = cluster.node(entry).kv.list({ ...range, kind: 'list', consistency: 'linearizable' }, context);
    expect(await cluster.settle(listing)).toMatchObject({ kind: 'page', items: [{ key: Buffer.from(key) }] });
    expect(cluster.scheduler.nowMs - fromMs).toBeLessThan(200);
  });

  it('reports all shards as available', { tags: 'slow' }, async () => {
    const { cluster, leader, entry } = await broken(0);
    const view = unwrap(await cluster.settle(cluster.node(entry).admin.cluster({}, 5_000)));
    expect(view.health).toBe(`${leader} is unreachable from ${entry} but reachable from other nodes`);
    expect([view.controller.leader, view.missing_replicas]).toEqual([leader, []]);
    expect(view.shards.map(({ state }) => state)).toEqual(['ok', 'ok', 'ok']);
  });
});
