/** The controller's rules for nodes with several workers. */

import { describe, expect, it } from 'vitest';
import { nodeOfWorker, nodesOfWorkers, workerIdOf } from '../../../src/raft/transport/worker-id.ts';
import { SeededRandom } from '../../../src/seeded-random.ts';
import { LEVEL_6, NO_LIMITS, nodesOf, type ShardMap, workerCountCommands } from '../../../src/shardctrl/index.ts';
import { type Capacity, Headroom } from '../../../src/shardctrl/membership/headroom.ts';
import { ObstacleTracker } from '../../../src/shardctrl/membership/obstacles.ts';
import { rebuildView } from '../../../src/shardctrl/membership/rebuild.ts';
import { nextSpreadMove } from '../../../src/shardctrl/membership/spreading.ts';
import { mapOf } from '../support/map-of.ts';
import { MemoryController, nodeOf } from '../support/memory-controller.ts';

const GIB = 2 ** 30;

const workerIds = (nodes: number, workers: number): string[] =>
  Array.from({ length: nodes * workers }, (_, i) => workerIdOf(`n${Math.floor(i / workers) + 1}`, (i % workers) + 1));

async function clusterOf(nodes: number, workers: number, shards: number): Promise<MemoryController> {
  const controller = await MemoryController.open();
  const entries = workerIds(nodes, workers).map((id) => nodeOf(id));
  const result = controller.apply({
    kind: 'init',
    clusterId: 'c',
    nodes: entries,
    shards,
    replicas: null,
    level: LEVEL_6,
  });
  expect(result).toMatchObject({ kind: 'initialised' });
  return controller;
}

describe('placement', () => {
  it.for([
    [3, 2],
    [3, 8],
    [4, 3],
    [5, 6],
  ] as const)('gives each worker of %i nodes with %i workers one replica', async ([nodes, workers]) => {
    const { map } = await clusterOf(nodes, workers, (nodes * workers) / 3);
    expect(map.shards.flatMap(nodesOf).sort()).toEqual(workerIds(nodes, workers).sort());
    for (const shard of map.shards) expect(nodesOfWorkers(nodesOf(shard))).toHaveLength(3);
    expect(nodesOf(map.controller)).toEqual(workerIds(nodes === 5 ? 5 : 3, 1));
  });

  it('lets a replica move within its node, but rejects a second one there', async () => {
    const controller = await clusterOf(3, 2, 1);
    const change = (remove: string[]) =>
      controller.apply({ kind: 'change_members', group: 1, add: ['n1@2'], remove, cause: 'test' });
    for (const remove of [[], ['n2']])
      expect(change(remove)).toMatchObject({ kind: 'plan_impossible', missing: 'n1 is already a member of s1' });
    expect(change(['n1'])).toMatchObject({ kind: 'change_started' });
  });

  it('names the node if the member itself is added again', async () => {
    const controller = await clusterOf(3, 2, 2);
    expect(controller.apply({ kind: 'change_members', group: 2, add: ['n1@2'], remove: [], cause: 'test' })).toEqual({
      kind: 'plan_impossible',
      missing: 'n1 is already a member of s2',
    });
  });
});

describe('spreading', () => {
  /** Returns each node's number of replicas once no move is left. */
  function spread(ids: readonly string[], start: readonly (readonly string[])[]): number[] {
    const shards = [...start];
    const controller = nodesOfWorkers(ids).slice(0, 3);
    for (let moves = 0; ; moves++) {
      expect(moves).toBeLessThan(100);
      const move = nextSpreadMove({ map: mapOf(ids, shards, { controller }), healthy: () => true }, NO_LIMITS);
      if (move === null) break;
      shards[move.group - 1] = shards[move.group - 1]!.map((id) => (id === move.remove[0] ? move.add[0]! : id));
    }
    return nodesOfWorkers(ids).map((node) => shards.flat().filter((id) => nodeOfWorker(id) === node).length);
  }

  it('gives an empty node its share although no worker has two replicas', () => {
    const shards = [
      ['n1', 'n2'],
      ['n1@2', 'n2@2'],
    ];
    expect(spread(workerIds(3, 2), shards).sort()).toEqual([1, 1, 2]);
  });

  it('gives a node with more workers more replicas, but leaves no node empty for that', () => {
    const ids = [...workerIds(1, 4), 'n2', 'n2@2', 'n3', 'n3@2', 'n4'];
    const shards = [
      ['n1', 'n2'],
      ['n2@2', 'n3'],
      ['n3@2', 'n1@2'],
    ];
    expect(spread(ids, shards)).toEqual([2, expect.any(Number), expect.any(Number), 1]);
    expect(
      spread(ids, [
        ['n2', 'n3'],
        ['n2@2', 'n3@2'],
        ['n4', 'n1'],
      ]),
    ).toEqual([2, expect.any(Number), expect.any(Number), 1]);
  });

  it('ends whatever the numbers of workers, and leaves no node empty beside one with two replicas', () => {
    const random = new SeededRandom(1);
    for (let round = 0; round < 200; round++) {
      const nodes = workerIds(random.int(3, 6), 1).map((node) =>
        Array.from({ length: random.int(1, 4) }, (_, i) => workerIdOf(node, i + 1)),
      );
      const shards = Array.from({ length: random.int(1, 8) }, () => nodes.slice(0, 2).map((ids) => random.pick(ids)));
      const counts = spread(nodes.flat(), shards);
      expect(counts.includes(0) && Math.max(...counts) > 1, String(counts)).toBe(false);
    }
  });
});

describe('a drain', () => {
  it('counts the nodes that remain, not their workers', async () => {
    const controller = await clusterOf(3, 3, 3);
    expect(controller.apply({ kind: 'drain_node', node: 'n1' })).toMatchObject({ kind: 'plan_impossible' });
    expect(controller.apply({ kind: 'drain_node', node: 'n1@3' })).toEqual({ kind: 'ok' });
  });

  it('covers all workers of the node, admits no more, and removes the first one last', async () => {
    const controller = await clusterOf(4, 2, 1);
    controller.apply({ kind: 'drain_node', node: 'n4' });
    expect(controller.map.draining).toEqual(['n4', 'n4@2']);
    expect(controller.apply({ kind: 'register_node', node: nodeOf('n4@3') })).toMatchObject({ kind: 'nothing' });
    expect(controller.apply({ kind: 'cancel_drain', node: 'n4@2' })).toMatchObject({ kind: 'nothing' });
    expect(controller.apply({ kind: 'remove_node', node: 'n4' })).toMatchObject({ kind: 'nothing' });
    for (const node of ['n4@2', 'n4']) controller.apply({ kind: 'remove_node', node });
    expect(controller.map.nodes.map(({ id }) => id).sort()).toEqual(workerIds(3, 2));
  });

  it("follows the node's setting in both directions, and waits while that is unknown", async () => {
    const controller = await clusterOf(3, 3, 3);
    const drainingWith = (workers: number | null): readonly string[] => {
      for (const command of workerCountCommands(controller.map, (node) => (node === 'n1' ? workers : 3)))
        controller.apply(command);
      return controller.map.draining;
    };
    expect([1, null, 2, 3].map(drainingWith)).toEqual([['n1@2', 'n1@3'], ['n1@2', 'n1@3'], ['n1@3'], []]);
  });
});

describe('the forecast of space', () => {
  /** Every replica takes 1 GiB. */
  const capacityOf = (map: ShardMap, spareBytes: number): Capacity => ({
    map,
    disks: new Map(
      map.nodes.map(({ id: node }) => {
        const own = map.shards.filter((shard) => nodesOf(shard).includes(node));
        return [node, { spareBytes, replicas: own.map(({ id }) => ({ group: id, bytes: GIB, copyBytes: GIB })) }];
      }),
    ),
    maxReplicas: () => 100,
    describeExcess: () => '',
  });

  it("counts a node's disk once", () => {
    const map = mapOf(workerIds(4, 2), [workerIds(3, 1), workerIds(3, 1)]);
    const headroom = new Headroom(map, capacityOf(map, 1.5 * GIB));
    expect(headroom.lacks('n4@2', 2)).toBe(false);
    headroom.add('n4', GIB, 1);
    expect(headroom.lacks('n4@2', 2)).toBe(true);
  });

  it('warns if the replicas of a host with two nodes would not fit, although those of either node would', async () => {
    const nodes = workerIds(6, 1);
    const labels = Object.fromEntries(nodes.map((id, i) => [id, { host: 'abcabc'[i]! }]));
    const shards = Array.from({ length: 12 }, (_, i) => (i % 2 === 0 ? nodes.slice(0, 3) : nodes.slice(3)));
    const map = mapOf(nodes, shards, { labels });
    const settings = (await MemoryController.cluster(3, 1)).machine.settings();
    const irreplaceable = (spareBytes: number): string[] => {
      const tracker = new ObstacleTracker(() => {});
      const view = rebuildView({ map, changes: [], plan: null, settings, healthy: () => true, downForMs: () => null });
      for (const _ of nodes) tracker.update(view, capacityOf(map, spareBytes), null);
      return [...tracker.irreplaceable.keys()].sort();
    };
    // Each of the four survivors has six replicas, and gets three more.
    expect(irreplaceable(3.5 * GIB)).toEqual(['host a', 'host b', 'host c']);
    expect(irreplaceable(4 * GIB)).toEqual([]);
  });
});
