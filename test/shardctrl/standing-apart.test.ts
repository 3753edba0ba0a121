/** Replicas of a group stand on as many hosts, and in as many zones, as there are: one that is lost takes no majority along. */
import { expect, it } from 'vitest';
import type { ShardMap } from '../../src/shardctrl/index.js';
import { nextRebuild, rebuildView } from '../../src/shardctrl/membership/rebuild.js';
import { nextRepair } from '../../src/shardctrl/membership/member-repair.js';
import { MemoryController, nodeOf } from './memory-controller.js';

/** Carries out what is due by itself, until nothing is. */
function settle(c: MemoryController, down: readonly string[] = []): number {
  const healthy = (node: string) => !down.includes(node);
  for (let steps = 0; steps < 2_000; steps++) {
    const view = rebuildView({
      map: c.map,
      changes: [],
      plan: null,
      settings: c.machine.settings(),
      healthy,
      downForMs: (node) => (healthy(node) ? null : 3_600_000),
    });
    const wish = nextRebuild(view) ?? nextRepair(view);
    if (wish === null) return steps;
    const result = c.apply({ kind: 'change_members', ...wish });
    if (result.kind !== 'change_started') throw new Error(JSON.stringify(result));
    c.apply({ kind: 'members_changed', change: result.change });
  }
  throw new Error('it never settles');
}

const placeOf = (map: ShardMap, label: string, members: readonly { node: string }[]): string[] =>
  members.map(({ node }) => map.nodes.find(({ id }) => id === node)!.labels[label]!).sort();

/** How many groups would lose their majority with one host, or zone. */
const fragile = (map: ShardMap, label: string): string[] =>
  [[0, map.controller] as const, ...map.shards.map((shard) => [shard.id, shard] as const)].flatMap(
    ([id, { members }]) => {
      const places = placeOf(map, label, members);
      const most = Math.max(...places.map((place) => places.filter((other) => other === place).length));
      return 2 * (places.length - most) > places.length ? [] : [`${id === 0 ? 'controller' : `s${id}`}: ${places}`];
    },
  );

const labelled = (count: number, of: (i: number) => Record<string, string>) =>
  Array.from({ length: count }, (_, i) => nodeOf(`n${i + 1}`, of(i)));

it('the controller does not stand on one host where there are three', async () => {
  const c = await MemoryController.open();
  // Three machines with three nodes each, numbered machine by machine.
  const nodes = labelled(9, (i) => ({ host: `h${Math.floor(i / 3) + 1}` }));
  c.apply({ kind: 'init', clusterId: 'c', nodes, shards: 9, replicas: 3 });
  settle(c);
  expect(fragile(c.map, 'host')).toEqual([]);
});

it('replicas go apart again when a zone is back, whose replicas were rebuilt elsewhere', async () => {
  const c = await MemoryController.open();
  const nodes = labelled(6, (i) => ({ zone: 'abc'[i % 3]! }));
  c.apply({ kind: 'init', clusterId: 'c', nodes, shards: 12, replicas: 3 });
  c.apply({ kind: 'change_settings', rebuildAfter_ms: 600_000 });
  expect(fragile(c.map, 'zone')).toEqual([]);
  settle(c, ['n3', 'n6']);
  settle(c);
  expect(fragile(c.map, 'zone')).toEqual([]);
});

it('replicas go apart when a third machine joins', async () => {
  const c = await MemoryController.open();
  const nodes = labelled(4, (i) => ({ host: i < 2 ? 'h1' : 'h2' }));
  c.apply({ kind: 'init', clusterId: 'c', nodes, shards: 4, replicas: 3 });
  for (const id of ['n5', 'n6']) c.apply({ kind: 'register_node', node: nodeOf(id, { host: 'h3' }) });
  settle(c);
  expect(fragile(c.map, 'host')).toEqual([]);
});

it.each([{ zone: 'c' }, {}])(
  'one node in a new zone, or without one (%j), does not get a replica of every shard',
  async (labels) => {
    const c = await MemoryController.open();
    c.apply({
      kind: 'init',
      clusterId: 'c',
      nodes: labelled(6, (i) => ({ zone: 'ab'[i % 2]! })),
      shards: 60,
      replicas: 3,
    });
    c.apply({ kind: 'register_node', node: nodeOf('n7', { ...labels }) });
    settle(c);
    const held = c.map.shards.filter(({ members }) => members.some(({ node }) => node === 'n7')).length;
    // 180 replicas on seven nodes.
    expect(held).toBeLessThanOrEqual(30);
    expect(held).toBeGreaterThanOrEqual(25);
  },
);

it('a replica that was moved by hand stays, also where it shares a zone now: others go', async () => {
  const c = await MemoryController.open();
  const nodes = labelled(6, (i) => ({ zone: 'abc'[i % 3]! }));
  c.apply({ kind: 'init', clusterId: 'c', nodes, shards: 2, replicas: 3 });
  settle(c);
  const { id, members } = c.map.shards[0]!;
  const on = members.map(({ node }) => node);
  const zoneOf = (node: string): string => nodes.find((other) => other.id === node)!.labels['zone']!;
  const into = nodes.find((node) => !on.includes(node.id) && zoneOf(node.id) === zoneOf(on[1]!))!.id;
  const result = c.apply({ kind: 'change_members', group: id, add: [into], remove: [on[2]!], cause: 'by hand' });
  if (result.kind !== 'change_started') throw new Error(JSON.stringify(result));
  c.apply({ kind: 'members_changed', change: result.change });
  settle(c);
  expect(c.map.shards[0]!.members.map(({ node }) => node)).toContain(into);
  expect(fragile(c.map, 'zone')).toEqual([]);
});
