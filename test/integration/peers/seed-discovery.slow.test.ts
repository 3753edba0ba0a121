/** Nodes restart at addresses that are not in the map, while the controller has no leader to update it. */
import { describe, expect, it } from 'vitest';
import { slotOfKey } from '../../../src/shardctrl/index.ts';
import { put, SimCluster } from '../../support/sim-cluster.ts';

/** Collects the links between these nodes that break from now on. */
function watchLostLinks(cluster: SimCluster, nodes: readonly string[]): string[] {
  const lost: string[] = [];
  for (const id of nodes) {
    cluster.machine(id).transport!.onPeer((peer, { kind }) => {
      if (kind === 'lost' && nodes.includes(peer)) lost.push(`${id}->${peer}`);
    });
  }
  return lost;
}

const updateSeeds = (cluster: SimCluster): void => {
  cluster.bootstrap.nodes = new Map([...cluster.machines.values()].map(({ id, address }) => [id, address]));
};

it.each([
  [1, 3],
  [2, 3],
  [3, 3],
  [6, 6],
])('recovers from a full restart with %i of %i nodes at new addresses', async (moved, size) => {
  const cluster = await SimCluster.healthy({ nodes: size, shards: 2 });
  expect((await cluster.put('n1', 'a', '1')).kind).toBe('stored');
  const machines = [...cluster.machines.values()];
  for (const { id } of machines) cluster.kill(id);
  for (const machine of machines.slice(size - moved)) machine.address = `${machine.id}:7201`;
  updateSeeds(cluster);
  for (const { id } of machines) await cluster.start(id);
  await cluster.untilHealthy();
  expect(await cluster.value(machines.at(-1)!.id, 'a')).toBe('1');
  const known = (): string[] =>
    cluster
      .controller()
      .map()!
      .nodes.map(({ peer }) => peer)
      .sort();
  await cluster.until(
    () =>
      known().join() ===
      machines
        .map(({ address }) => address)
        .sort()
        .join(),
    'the map to list the new addresses',
  );
});

it.each([
  ['a swap', [1, 0, 2]],
  ['a rotation', [1, 2, 0]],
  ['two swaps', [1, 0, 3, 2]],
  ['three swaps', [1, 0, 3, 2, 5, 4]],
])('recovers after %s of addresses', async (_, order) => {
  const cluster = await SimCluster.healthy({ nodes: order.length, shards: 2 });
  expect((await cluster.put('n1', 'a', '1')).kind).toBe('stored');
  const machines = [...cluster.machines.values()];
  const addresses = machines.map(({ address }) => address);
  for (const { id } of machines) cluster.kill(id);
  for (const [i, machine] of machines.entries()) machine.address = addresses[order[i]!]!;
  updateSeeds(cluster);
  for (const { id } of machines) await cluster.start(id);
  await cluster.untilHealthy();
  expect(await cluster.value('n3', 'a')).toBe('1');
});

describe('without a controller quorum', () => {
  it('keeps links up, including those to a moved node', async () => {
    const cluster = await SimCluster.healthy({ nodes: 6, shards: 12 });
    await cluster.scheduler.runFor(5_000);
    for (const id of cluster.machines.keys()) cluster.kill(id);
    cluster.machine('n5').address = 'n5:7201';
    updateSeeds(cluster);
    const up = ['n4', 'n5', 'n6'];
    for (const id of up) await cluster.start(id);
    await cluster.scheduler.runFor(20_000);
    const lost = watchLostLinks(cluster, up);
    await cluster.scheduler.runFor(20_000);
    expect(lost).toEqual([]);
  });

  it('keeps links up when seeds are aliases of the advertised addresses', async () => {
    const cluster = new SimCluster({ nodes: 4, shards: 4, replicas: 3 });
    const { network } = cluster;
    const real = (address: string): string => address.replace('.example', '');
    const endpointAt = network.endpointAt.bind(network);
    const locate = network.locate.bind(network);
    network.endpointAt = (address) => endpointAt(real(address));
    network.locate = (address, guess) => locate(real(address), guess);
    cluster.bootstrap.nodes = new Map([...cluster.machines.keys()].map((id) => [id, `${id}.example:7101`]));
    for (const id of cluster.machines.keys()) await cluster.start(id);
    await cluster.untilHealthy();
    await cluster.scheduler.runFor(20_000);
    for (const id of ['n1', 'n2']) cluster.kill(id);
    const served = (): number | undefined =>
      [1, 2, 3, 4].find((shard) => ['n3', 'n4'].includes(cluster.leaderOf(shard) ?? ''));
    await cluster.until(() => served() !== undefined, 'a leader');
    await cluster.scheduler.runFor(10_000);
    const lost = watchLostLinks(cluster, ['n3', 'n4']);
    const shard = served()!;
    const key = Array.from({ length: 100 }, (_, i) => `k${i}`).find((name) => ownerOf(cluster, name) === shard)!;
    const follower = cluster.leaderOf(shard) === 'n3' ? 'n4' : 'n3';
    for (let i = 0; i < 600; i++) {
      expect((await cluster.execute(follower, put(key, 'v'))).kind).toBe('stored');
      await cluster.scheduler.runFor(40);
    }
    expect(lost).toEqual([]);
  });
});

const ownerOf = (cluster: SimCluster, key: string): number =>
  cluster.node('n3').maps.ownerOf(slotOfKey(Buffer.from(key)));
