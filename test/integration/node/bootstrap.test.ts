import { describe, expect, it, vi } from 'vitest';
import { ControllerStateMachine } from '../../../src/shardctrl/index.ts';
import { errorOf, SimCluster, unwrap } from '../../support/sim-cluster.ts';

const CONTROLLER = 0;

async function started(options: ConstructorParameters<typeof SimCluster>[0]): Promise<SimCluster> {
  const cluster = new SimCluster(options);
  for (const id of cluster.machines.keys()) await cluster.start(id);
  return cluster;
}

it.each([
  { shards: 1025, replicas: 3, reason: 'a cluster has 1 to 1024 shards, requested 1025' },
  { shards: 1, replicas: 8, reason: 'a shard can have at most 7 replicas, requested 8' },
])('logs invalid bootstrap settings once: $reason', { tags: 'slow' }, async ({ shards, replicas, reason }) => {
  const cluster = await started({ nodes: 3, shards, replicas });
  await cluster.until(() => cluster.errors.length > 0, 'the error');
  const leader = cluster.leaderOf(CONTROLLER)!;
  const fields = { reason, shards, replicas };
  expect(cluster.errors).toEqual([
    `${leader}: cannot create the cluster with these bootstrap settings ${JSON.stringify(fields)}`,
  ]);

  const { lastIndex } = cluster.replica(leader, CONTROLLER);
  const fromMs = cluster.scheduler.nowMs;
  await cluster.until(() => cluster.scheduler.nowMs >= fromMs + 5_000, 'five seconds');
  expect(cluster.errors).toHaveLength(1);
  const replica = cluster.replica(leader, CONTROLLER);
  expect(replica.lastIndex).toBe(lastIndex);
  expect((replica.machine as ControllerStateMachine).map()).toBeNull();
});

// The default of `bootstrap.shards` differs between releases, so one configuration file can give both values.
it('forms a cluster although the nodes differ in their shards, and keeps its shards at a restart', async () => {
  const cluster = new SimCluster({ nodes: 3, shards: 2 });
  for (const [i, id] of [...cluster.machines.keys()].entries()) {
    cluster.bootstrap.shards = i + 1;
    await cluster.start(id);
  }
  await cluster.untilHealthy();
  const { shards } = cluster.controller().map()!;
  expect(shards).toHaveLength(Number(cluster.leaderOf(CONTROLLER)!.slice(1)));
  for (const id of cluster.machines.keys()) cluster.kill(id);
  cluster.bootstrap.shards = 4;
  for (const id of cluster.machines.keys()) await cluster.start(id);
  await cluster.untilHealthy();
  expect(cluster.controller().map()!.shards).toEqual(shards);
  expect(cluster.errors).toEqual([]);
});

it('does not fetch the first map again after a restart', { tags: 'slow' }, async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 4 });
  const { shards } = cluster.controller().map()!;
  const served = (): boolean => shards.every(({ id, slots }) => cluster.shard(id).serves(slots[0]![0]));
  await cluster.until(served, 'all slots to be served');
  for (const id of cluster.machines.keys()) cluster.kill(id);
  const mapAt = vi.spyOn(ControllerStateMachine.prototype, 'mapAt');
  for (const id of cluster.machines.keys()) await cluster.start(id);
  await cluster.untilHealthy();
  await cluster.scheduler.runFor(2_000);
  expect(mapAt.mock.calls).toEqual([]);
  mapAt.mockRestore();
});

describe('nodes with different bootstrap.nodes', () => {
  const addressesOf = (...ids: string[]) => ids.map((id) => [id, `${id}:7101`] as const);

  async function startWith(cluster: SimCluster, nodes: readonly (readonly [string, string])[], ids: readonly string[]) {
    cluster.bootstrap.nodes = new Map(nodes);
    for (const id of ids) await cluster.start(id);
  }

  it('do not create a cluster', { tags: 'slow' }, async () => {
    const cluster = new SimCluster({ nodes: 5, shards: 2 });
    await startWith(cluster, addressesOf('n1', 'n2', 'n3'), ['n1', 'n2']);
    await startWith(cluster, addressesOf('n1', 'n2', 'n3', 'n4', 'n5'), ['n3', 'n4', 'n5']);
    await cluster.scheduler.runFor(10_000);
    expect(cluster.nodes.map((node) => node.maps.epoch)).toEqual([0, 0, 0, 0, 0]);
    expect(cluster.errors.join('\n')).toContain('nodes were started with different bootstrap.nodes');
    expect(cluster.errors.join('\n')).toContain(
      'expected controller members n1, n2, n3, but n3 has n1, n2, n3, n4, n5',
    );
  });

  it('create a cluster once the misconfigured nodes are wiped', { tags: 'slow' }, async () => {
    const cluster = new SimCluster({ nodes: 3, shards: 2 });
    await startWith(cluster, [...addressesOf('n1', 'n2'), ['n33', 'n3:7101']], ['n1', 'n2']);
    await cluster.scheduler.runFor(5_000);
    for (const id of ['n1', 'n2']) cluster.kill(id);
    await startWith(cluster, addressesOf('n1', 'n2', 'n3'), ['n1', 'n2', 'n3']);
    await cluster.scheduler.runFor(10_000);
    expect(cluster.nodes.map((node) => node.maps.epoch)).toEqual([0, 0, 0]);
    const reason = 'expected controller members n1, n2, n3, but n1 has n1, n2, n33; n2 has n1, n2, n33';
    expect(cluster.errors.sort()).toEqual(['n1', 'n2', 'n3'].map((id) => expect.stringMatching(`^${id}: .*${reason}`)));

    for (const id of ['n1', 'n2']) {
      cluster.kill(id);
      cluster.wipe(id, 'everything');
      await cluster.start(id);
    }
    await cluster.untilHealthy();
  });

  it('do not create a cluster if an initial voter uses join', { tags: 'slow' }, async () => {
    const cluster = new SimCluster({ nodes: 2, shards: 2 });
    await startWith(cluster, addressesOf('n1', 'n2', 'n3'), ['n1', 'n2']);
    await cluster.join('n3', ['n1', 'n2']);
    await cluster.scheduler.runFor(10_000);
    expect(cluster.nodes.map((node) => node.maps.epoch)).toEqual([0, 0, 0]);
    expect(cluster.errors.join('\n')).toContain('expected controller members n1, n2, n3, but n3 has none');
  });
});

describe('an initial member that has never received a map', () => {
  /** n3 meets n1 and stops before n2 starts. The other two create the cluster. */
  async function withoutN3(): Promise<SimCluster> {
    const cluster = new SimCluster({ nodes: 3, shards: 1 });
    for (const id of ['n1', 'n3']) await cluster.start(id);
    await cluster.scheduler.runFor(3_000);
    cluster.kill('n3');
    await cluster.start('n2');
    await cluster.untilHealthy();
    await cluster.put('n1', 'key', 'v');
    return cluster;
  }

  it.each([
    ['n1', 'n2'],
    ['n2', 'n1'],
  ])('gets no vote from a wiped %s, and later forms a majority with %s', { tags: 'slow' }, async (wiped, intact) => {
    const cluster = await withoutN3();
    const { clusterId } = cluster.machine(intact);
    for (const id of [wiped, intact]) cluster.kill(id);
    cluster.wipe(wiped, 'everything');
    for (let starts = 0; starts < 2; starts++) {
      for (const id of [wiped, 'n3']) cluster.kill(id);
      for (const id of [wiped, 'n3']) await cluster.start(id);
      await cluster.scheduler.runFor(5_000);
      expect([cluster.leaderOf(CONTROLLER), cluster.replica(wiped, CONTROLLER).lastIndex]).toEqual([null, 0]);
    }
    await cluster.start(intact);
    await cluster.until(() => cluster.node('n3').admin.readiness().ready, 'n3 to be ready');
    expect([cluster.machine('n3').clusterId, await cluster.value('n3', 'key')]).toEqual([clusterId, 'v']);
    expect(errorOf(await cluster.put(wiped, 'key', 'other')).code).toBe('unavailable');
  });

  it('does not create a second cluster with a wiped peer', async () => {
    const cluster = new SimCluster({ nodes: 3, shards: 1 });
    for (const id of ['n1', 'n3']) await cluster.start(id);
    await cluster.scheduler.runFor(3_000);
    cluster.isolate('n3');
    await cluster.start('n2');
    await cluster.until(() => cluster.machine('n2').clusterId !== null, 'the cluster');
    for (const id of ['n1', 'n2']) cluster.kill(id);
    cluster.wipe('n2', 'everything');
    cluster.heal();
    await cluster.start('n2');
    await cluster.scheduler.runFor(10_000);
    expect(cluster.nodes.map(({ maps }) => maps.epoch)).toEqual([0, 0]);
  });
});

describe('a bootstrap that is interrupted once the incarnations are fixed', { tags: 'slow' }, () => {
  async function interrupted(): Promise<SimCluster> {
    const cluster = await started({ nodes: 3, shards: 1 });
    await cluster.until(() => cluster.machine('n2').knownPeers.size > 0, 'n2 to save its peers');
    for (const id of cluster.machines.keys()) cluster.kill(id, 'power-cut');
    expect([...cluster.machines.values()].map(({ clusterId }) => clusterId)).toEqual([null, null, null]);
    return cluster;
  }

  it('continues after a restart', async () => {
    const cluster = await interrupted();
    for (const id of ['n3', 'n2', 'n1']) await cluster.start(id);
    await cluster.untilHealthy();
    expect(cluster.errors).toEqual([]);
  });

  it.each(['n1', 'n3'])('continues without a wiped %s, which can then be replaced', async (id) => {
    const cluster = await interrupted();
    cluster.wipe(id, 'everything');
    for (const each of cluster.machines.keys()) await cluster.start(each);
    await cluster.until(() => cluster.node('n2').admin.readiness().ready, 'n2 to be ready');
    await cluster.scheduler.runFor(15_000);
    expect(cluster.node(id).host.groups()).toEqual([]);
    unwrap(await cluster.settle(cluster.node('n2').admin.replaceNode({ id }, 8_000)));
    await cluster.untilHealthy();
  });
});
