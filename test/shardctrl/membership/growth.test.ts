/** Examples of growth that must not lower the fault tolerance. `growth.slow.test.ts` tries random topologies. */

import { describe, expect, it } from 'vitest';
import { draftReshard, LEVEL_4, poorlySpread, toleranceWarnings } from '../../../src/shardctrl/index.ts';
import { GrowingCluster, type Labels } from '../support/growing-cluster.ts';

const hosts = (names: string): Labels[] => [...names].map((host) => ({ host }));
/** `a1` is the first host of zone a. */
const zoned = (names: string): Labels[] => names.split(' ').map((host) => ({ host, zone: host[0]! }));

describe('the controller', () => {
  it('goes from three members to five in one change', async () => {
    const cluster = await GrowingCluster.start(hosts('abc'), 2);
    for (const labels of hosts('ab')) cluster.join(labels);
    await cluster.rest();
    expect(cluster.drops).toEqual([]);
    expect(cluster.survivedOf(0)).toEqual([2, 1, 2]);
  });

  it('keeps three voters while the second new node is slow or broken', async () => {
    const cluster = await GrowingCluster.start(hosts('abc'), 1);
    const { world } = cluster;
    world.broken.add('n5');
    for (const labels of hosts('ab')) cluster.join(labels);
    await world.scheduler.runFor(20_000);
    expect(world.groups.get(0)!.conf.voters).toHaveLength(3);
    world.broken.clear();
    await cluster.rest();
    expect([cluster.drops, world.nodesOf(0).length]).toEqual([[], 5]);
  });

  it('does not promote a learner whose node has failed after it caught up', async () => {
    const cluster = await GrowingCluster.start(hosts('abc'), 1);
    const { world } = cluster;
    const { progress } = world;
    world.progress = (node, ageMs) => progress(node, node === 'n4' ? ageMs - 600 : ageMs);
    for (const labels of hosts('ab')) cluster.join(labels);
    await world.until(() => world.groups.get(0)!.conf.learners.length === 2, 'both learners');
    // The group's leader still sees it as up to date.
    world.hidden.add('n5');
    await cluster.rest();
    expect(world.nodesOf(0)).toHaveLength(3);
  });

  it('keeps three members if nodes without a label would leave the majority on one host', async () => {
    const cluster = await GrowingCluster.start([{ host: 'a' }, {}, {}], 1);
    for (const labels of hosts('aa')) cluster.join(labels);
    await cluster.rest();
    expect([cluster.drops, cluster.world.nodesOf(0).length]).toEqual([[], 3]);
  });

  it('goes from five members to three in one change when a node is drained', async () => {
    const cluster = await GrowingCluster.start(hosts('abcab'), 1);
    cluster.world.apply({ kind: 'drain_node', node: 'n5' });
    await cluster.rest();
    expect(cluster.world.nodesOf(0)).toHaveLength(3);
    expect(cluster.drops.filter(({ to: [, hosts] }) => hosts === 0)).toEqual([]);
  });
});

describe('a change of the number of replicas', () => {
  const warningsOf = ({ map, downNodes }: GrowingCluster, replicas: number, level = map.level): string[] => {
    const result = draftReshard({ ...map, level }, 9, { shards: map.shards.length, replicas, downNodes });
    return result.ok ? toleranceWarnings(map, result.draft) : [result.missing];
  };

  it('warns if the number must lower the tolerance', async () => {
    const cluster = await GrowingCluster.start(hosts('abcabc'), 2);
    expect(warningsOf(cluster, 4)).toEqual([
      'this plan lowers the fault tolerance: s1, s2 will tolerate the failure of 0 hosts instead of 1, with 4 replicas',
    ]);
    expect(warningsOf(cluster, 5)).toEqual([]);
  });

  it('shares a host rather than put the majority into one zone, from feature level 5 on', async () => {
    const cluster = await GrowingCluster.start(zoned('a1 a2 a3 b1 b1 c1'), 1);
    expect(warningsOf(cluster, 5)).toEqual([]);
    expect(warningsOf(cluster, 5, LEVEL_4)).toEqual([expect.stringContaining('0 zones instead of 1')]);
  });

  it('waits for a planned node whose only substitute would lower the tolerance', async () => {
    const cluster = await GrowingCluster.start(hosts('abcaab'), 1);
    const { world } = cluster;
    const idle = ['n2', 'n6'].find((node) => !world.nodesOf(1).includes(node))!;
    world.apply({ kind: 'reshard', shards: 1, replicas: 5 });
    world.goDown(idle);
    await cluster.rest();
    expect(world.nodesOf(1)).toHaveLength(3);
    expect(world.leader!.driver.obstacles).toContainEqual({
      task: 'adding replicas to s1 for plan p1',
      reason: 'replicas on the available nodes would lower the fault tolerance',
    });
    world.comeBack(idle);
    await cluster.rest();
    expect([cluster.drops, world.nodesOf(1).length]).toEqual([[], 5]);
  });
});

it('does not give up a second failed host when a node joins', async () => {
  const cluster = await GrowingCluster.start(zoned('a1 a2 a3 b1 c1'), 1, 5);
  cluster.join(zoned('b1')[0]!);
  await cluster.rest();
  expect(cluster.drops).toEqual([]);
  expect(poorlySpread(cluster.map, 'zone', () => true)).toEqual([]);
});
