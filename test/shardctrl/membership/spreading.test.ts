/** Spreading replicas over hosts and zones, and preferred leaders over nodes. */

import { describe, expect, it } from 'vitest';
import type { ShardMap } from '../../../src/shardctrl/index.ts';
import { nextRepair } from '../../../src/shardctrl/membership/member-repair.ts';
import { nextRebuild, rebuildView } from '../../../src/shardctrl/membership/rebuild.ts';
import { colocationMoves, nextLeaderChange } from '../../../src/shardctrl/membership/spreading.ts';
import { mapOf } from '../support/map-of.ts';
import { MemoryController, nodeOf } from '../support/memory-controller.ts';

/** Applies automatic changes until none is due. */
function settle(controller: MemoryController, down: readonly string[] = []): number {
  const healthy = (node: string) => !down.includes(node);
  for (let steps = 0; steps < 2_000; steps++) {
    const view = rebuildView({
      map: controller.map,
      changes: [],
      plan: null,
      settings: controller.machine.settings(),
      healthy,
      downForMs: (node) => (healthy(node) ? null : 3_600_000),
    });
    const proposal = nextRebuild(view) ?? nextRepair(view);
    if (proposal === null) return steps;
    if (proposal === 'wait') throw new Error('a change waits although there are no limits');
    const result = controller.apply({ kind: 'change_members', ...proposal });
    if (result.kind !== 'change_started') throw new Error(JSON.stringify(result));
    controller.apply({ kind: 'members_changed', change: result.change });
  }
  throw new Error('it never settles');
}

const placeOf = (map: ShardMap, label: string, members: readonly { node: string }[]): string[] =>
  members.map(({ node }) => map.nodes.find(({ id }) => id === node)!.labels[label]!).sort();

/** The groups that would lose their quorum with one host or zone. */
const fragile = (map: ShardMap, label: string): string[] =>
  [[0, map.controller] as const, ...map.shards.map((shard) => [shard.id, shard] as const)].flatMap(
    ([id, { members }]) => {
      const places = placeOf(map, label, members);
      const max = Math.max(...places.map((place) => places.filter((other) => other === place).length));
      return 2 * (places.length - max) > places.length ? [] : [`${id === 0 ? 'controller' : `s${id}`}: ${places}`];
    },
  );

const labelled = (count: number, of: (i: number) => Record<string, string>) =>
  Array.from({ length: count }, (_, i) => nodeOf(`n${i + 1}`, of(i)));

it('spreads the controller over hosts', async () => {
  const controller = await MemoryController.open();
  // Three machines with three nodes each, numbered machine by machine.
  const nodes = labelled(9, (i) => ({ host: `h${Math.floor(i / 3) + 1}` }));
  controller.apply({ kind: 'init', clusterId: 'c', nodes, shards: 9, replicas: 3 });
  settle(controller);
  expect(fragile(controller.map, 'host')).toEqual([]);
});

it('spreads replicas again when a lost zone returns', async () => {
  const controller = await MemoryController.open();
  const nodes = labelled(6, (i) => ({ zone: 'abc'[i % 3]! }));
  controller.apply({ kind: 'init', clusterId: 'c', nodes, shards: 12, replicas: 3 });
  controller.apply({ kind: 'change_settings', rebuildAfterMs: 600_000 });
  expect(fragile(controller.map, 'zone')).toEqual([]);
  settle(controller, ['n3', 'n6']);
  settle(controller);
  expect(fragile(controller.map, 'zone')).toEqual([]);
});

it('spreads replicas to a new host', async () => {
  const controller = await MemoryController.open();
  const nodes = labelled(4, (i) => ({ host: i < 2 ? 'h1' : 'h2' }));
  controller.apply({ kind: 'init', clusterId: 'c', nodes, shards: 4, replicas: 3 });
  for (const id of ['n5', 'n6']) controller.apply({ kind: 'register_node', node: nodeOf(id, { host: 'h3' }) });
  settle(controller);
  expect(fragile(controller.map, 'host')).toEqual([]);
});

it('gives the only node of a zone a replica of every shard when it returns', async () => {
  const controller = await MemoryController.open();
  const nodes = labelled(5, (i) => ({ zone: 'abc'[i % 3]! }));
  controller.apply({ kind: 'init', clusterId: 'c', nodes, shards: 12, replicas: 3 });
  controller.apply({ kind: 'change_settings', rebuildAfterMs: 600_000 });
  settle(controller, ['n3']);
  settle(controller);
  expect(fragile(controller.map, 'zone')).toEqual([]);
});

it('keeps three controller members if five would depend on one zone', async () => {
  const controller = await MemoryController.open();
  const nodes = labelled(5, (i) => ({ zone: 'aaabc'[i]! }));
  controller.apply({ kind: 'init', clusterId: 'c', nodes, shards: 4, replicas: 3 });
  settle(controller);
  expect(placeOf(controller.map, 'zone', controller.map.controller.members)).toEqual([...'abc']);
  controller.apply({ kind: 'register_node', node: nodeOf('n6', { zone: 'b' }) });
  settle(controller);
  expect(placeOf(controller.map, 'zone', controller.map.controller.members)).toEqual([...'aabbc']);
});

it.each([
  [['n4'], 600_000, 'abc'],
  [['n4', 'n5'], 600_000, 'abc'],
  [['n3'], 600_000, 'aab'],
  [['n4'], 7_200_000, 'aabbc'],
  [['n4'], null, 'aabbc'],
])(
  'with %j of five nodes down for an hour and rebuild-after %s, has the controller in zones %s',
  async (down, rebuildAfterMs, zones) => {
    const controller = await MemoryController.open();
    const nodes = labelled(5, (i) => ({ zone: 'abc'[i % 3]! }));
    controller.apply({ kind: 'init', clusterId: 'c', nodes, shards: 4, replicas: 3 });
    controller.apply({ kind: 'change_settings', rebuildAfterMs });
    settle(controller);
    settle(controller, down);
    expect(placeOf(controller.map, 'zone', controller.map.controller.members)).toEqual([...zones]);
    settle(controller);
    expect(controller.map.controller.members).toHaveLength(5);
  },
);

it.each([600_000, null])('fills a new node while another is dead, with rebuild-after %s', async (rebuildAfterMs) => {
  const controller = await MemoryController.cluster(4, 8);
  controller.apply({ kind: 'change_settings', rebuildAfterMs });
  settle(controller, ['n4']);
  controller.apply({ kind: 'register_node', node: nodeOf('n5') });
  settle(controller, ['n4']);
  const held = controller.map.shards.filter(({ members }) => members.some(({ node }) => node === 'n5'));
  // Without rebuilds, only the two shards that have all their members move.
  expect(held).toHaveLength(rebuildAfterMs === null ? 2 : 6);
  expect(controller.map.controller.members).toHaveLength(3);
});

it('does not overload a single node without labels', { tags: 'slow' }, async () => {
  const controller = await MemoryController.open();
  controller.apply({
    kind: 'init',
    clusterId: 'c',
    nodes: labelled(6, (i) => ({ zone: 'ab'[i % 2]! })),
    shards: 60,
    replicas: 3,
  });
  controller.apply({ kind: 'register_node', node: nodeOf('n7') });
  settle(controller);
  const held = controller.map.shards.filter(({ members }) => members.some(({ node }) => node === 'n7')).length;
  // 180 replicas on seven nodes.
  expect(held).toBeLessThanOrEqual(30);
  expect(held).toBeGreaterThanOrEqual(25);
});

it('resolves colocation without undoing a manual move', async () => {
  const controller = await MemoryController.open();
  const nodes = labelled(6, (i) => ({ zone: 'abc'[i % 3]! }));
  controller.apply({ kind: 'init', clusterId: 'c', nodes, shards: 2, replicas: 3 });
  settle(controller);
  const { id, members } = controller.map.shards[0]!;
  const on = members.map(({ node }) => node);
  const zoneOf = (node: string): string => nodes.find((other) => other.id === node)!.labels['zone']!;
  const into = nodes.find((node) => !on.includes(node.id) && zoneOf(node.id) === zoneOf(on[1]!))!.id;
  const result = controller.apply({
    kind: 'change_members',
    group: id,
    add: [into],
    remove: [on[2]!],
    cause: 'by hand',
  });
  if (result.kind !== 'change_started') throw new Error(JSON.stringify(result));
  controller.apply({ kind: 'members_changed', change: result.change });
  settle(controller);
  expect(controller.map.shards[0]!.members.map(({ node }) => node)).toContain(into);
  expect(fragile(controller.map, 'zone')).toEqual([]);
});

describe('nextLeaderChange', () => {
  const THREE = ['n1', 'n2', 'n3'];
  const FOUR = [...THREE, 'n4'];

  it('spreads preferred leaders over the nodes', () => {
    expect(nextLeaderChange(mapOf(THREE, [THREE, ['n2', 'n1', 'n3']]))).toBeNull();
    expect(nextLeaderChange(mapOf(THREE, [THREE, THREE, THREE]))).toEqual({ group: 1, node: 'n2' });
    // Pinned leaders stay, and only members are candidates.
    const pinned = mapOf(THREE, [THREE, THREE, THREE]);
    expect(
      nextLeaderChange({ ...pinned, shards: pinned.shards.map((shard) => ({ ...shard, pinned: true })) }),
    ).toBeNull();
    expect(
      nextLeaderChange(
        mapOf(FOUR, [
          ['n1', 'n2'],
          ['n1', 'n2'],
          ['n3', 'n4'],
        ]),
      ),
    ).toEqual({ group: 1, node: 'n2' });
    expect(
      nextLeaderChange(
        mapOf(FOUR, [
          ['n1', 'n2'],
          ['n2', 'n1'],
          ['n2', 'n1'],
          ['n3', 'n4'],
        ]),
      ),
    ).toBeNull();
  });
});

it('moves one of many replicas on a host to the only other node, and not a second one', () => {
  const crowded = ['n1', 'n2', 'n3', 'n4', 'n5'];
  const labels = Object.fromEntries([...crowded.map((id) => [id, { host: 'a' }]), ['n6', { host: 'b' }]]);
  const map = mapOf([...crowded, 'n6'], [crowded], { labels, controller: ['n1', 'n2', 'n6'] });
  expect([...colocationMoves({ map, healthy: () => true })]).toMatchObject([{ group: 1, add: ['n6'] }]);
});
