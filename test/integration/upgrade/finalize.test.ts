/** Finalizes upgrades of simulated clusters. A node that advertises level 0 stands in for the previous release. */
import { expect, it, vi } from 'vitest';
import type { KvRequest } from '../../../src/kv/api/index.js';
import { kvMachineOf } from '../../../src/kv/cluster/replica/state-access.js';
import { errorOf, SimCluster, unwrap } from '../../support/sim-cluster.js';

const TIMEOUT_MS = 5_000;
const INCREMENT: KvRequest = {
  kind: 'incr',
  key: Buffer.from('counter'),
  by: 1n,
  ttlMs: 0,
  condition: { kind: 'none' },
  idempotency: { key: 'once', fingerprint: new Uint8Array(16) },
};

const admin = (cluster: SimCluster) => cluster.node('n1').admin;
const finalize = (cluster: SimCluster) => cluster.settle(admin(cluster).finalizeUpgrade({}, TIMEOUT_MS));
const pledges = (cluster: SimCluster) => [...cluster.machines.values()].map((machine) => machine.pledgedLevel);
const reshard = (cluster: SimCluster, shards: number) =>
  cluster.settle(admin(cluster).reshard({ shards, by: 'slots', dry_run: false }, TIMEOUT_MS));

async function restart(cluster: SimCluster, id: string, level: number): Promise<void> {
  cluster.kill(id, 'power-cut');
  cluster.machine(id).supportedLevel = level;
  await cluster.start(id);
  await cluster.scheduler.runFor(3_000);
}

/** Returns a cluster at level 0 whose nodes all support level 1. */
async function upgraded(options: Partial<Parameters<typeof SimCluster.healthy>[0]> = {}): Promise<SimCluster> {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2, level: 0, ...options });
  for (const id of cluster.machines.keys()) await restart(cluster, id, 1);
  await cluster.untilHealthy();
  return cluster;
}

/** Starts finalizing, and kills the nodes as soon as the last node has responded with its pledge. */
async function finalizeWithout(cluster: SimCluster, ids: readonly string[]) {
  const leader = cluster.replica(cluster.leaderOf(0)!, 0);
  const { lastIndex } = leader;
  const finalizing = admin(cluster).finalizeUpgrade({}, TIMEOUT_MS);
  await cluster.until(() => leader.lastIndex > lastIndex, 'the level to be proposed');
  for (const id of ids) cluster.kill(id, 'power-cut');
  return unwrap(await cluster.settle(finalizing));
}

it('starts a new cluster and its later shards at the newest level', { tags: 'slow' }, async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
  expect(await cluster.execute('n2', INCREMENT)).toMatchObject({ kind: 'incremented' });
  expect(pledges(cluster)).toEqual([1, 1, 1]);
  unwrap(await reshard(cluster, 2));
  await cluster.untilPlanEnds();
  expect(cluster.shard(2).level).toBe(1);
  expect(unwrap(await cluster.settle(admin(cluster).cluster({}, TIMEOUT_MS))).upgrade).toBeUndefined();
});

it('starts a new cluster at the level of its oldest node', async () => {
  const cluster = new SimCluster({ nodes: 3, shards: 1 });
  cluster.machine('n3').supportedLevel = 0;
  for (const id of cluster.machines.keys()) await cluster.start(id);
  await cluster.put('n1', 'k', 'v');
  expect([cluster.node('n1').maps.level, cluster.shard(1).level, ...pledges(cluster)]).toEqual([0, 0, 0, 0, 0]);
});

it('keeps a new command out of the log until finalization, and then accepts it on every node', async () => {
  const cluster = await upgraded({ nodes: 4, shards: 1 });
  const { lastIndex } = cluster.replica(cluster.leaderOf(1)!, 1);
  expect(errorOf(await cluster.execute('n2', INCREMENT)).code).toBe('upgrade_required');
  expect(cluster.replica(cluster.leaderOf(1)!, 1).lastIndex).toBe(lastIndex);
  expect(unwrap(await cluster.settle(admin(cluster).cluster({}, TIMEOUT_MS))).upgrade?.state).toBe('ready');

  expect(unwrap(await finalize(cluster))).toMatchObject({ state: 'finalized', level: 1 });
  expect(cluster.nodes.map(({ maps }) => maps.level)).toEqual([1, 1, 1, 1]);
  expect(await cluster.execute('n4', INCREMENT)).toMatchObject({ kind: 'incremented' });
  expect(unwrap(await finalize(cluster)).state).toBe('finalized');
  expect(cluster.errors).toEqual([]);
});

it('takes no pledge while a node is old or down, or a plan is unfinished', { tags: 'slow' }, async () => {
  const cluster = await upgraded();
  const expectBlocked = async (cause: string) => {
    expect(errorOf(await finalize(cluster))).toEqual({ code: 'conflict', detail: expect.stringContaining(cause) });
    expect(pledges(cluster)).toEqual([0, 0, 0]);
  };
  await restart(cluster, 'n3', 0);
  await expectBlocked('n3 runs an older build');
  cluster.kill('n3');
  await cluster.scheduler.runFor(4_000);
  await expectBlocked('n3 is unreachable');
  await restart(cluster, 'n3', 1);
  unwrap(await reshard(cluster, 3));
  await expectBlocked('plan is not finished');
});

it('does not commit the level if a node is downgraded between its heartbeat and its pledge', {
  tags: 'slow',
}, async () => {
  const cluster = await upgraded({ nodes: 4 });
  const finalizing = admin(cluster).finalizeUpgrade({}, TIMEOUT_MS);
  await cluster.until(() => cluster.machine('n1').pledgedLevel === 1, 'the first pledge');
  await restart(cluster, 'n4', 0);
  expect(errorOf(await cluster.settle(finalizing)).detail).toContain('n4 did not pledge');
  expect(cluster.controller().map()!.targetLevel).toBeUndefined();
  expect(await cluster.put('n4', 'k', 'v')).toMatchObject({ kind: 'stored' });
  await restart(cluster, 'n4', 1);
  expect(unwrap(await finalize(cluster)).state).toBe('finalized');
});

it('holds back features and plans until a shard has logged the level, also under a new leader', {
  tags: 'slow',
}, async () => {
  const cluster = await upgraded({ nodes: 4, shards: 4, replicas: 2 });
  expect((await finalizeWithout(cluster, ['n4'])).state).toBe('finalizing');
  expect(errorOf(await cluster.execute('n1', INCREMENT)).code).toBe('unavailable');
  expect(errorOf(await reshard(cluster, 3)).detail).toBe('an upgrade is being finalized');
  await restart(cluster, cluster.leaderOf(0)!, 1);
  await cluster.start('n4');
  await cluster.until(() => cluster.nodes.every(({ maps }) => maps.level === 1), 'the level to be active');
});

it.each([
  ['replay', 16_000_000, false],
  ['a snapshot', 500, true],
])(
  'reaches the same state through %s across the change of level',
  { tags: 'slow' },
  async (_, snapshotLogBytes, restored) => {
    const cluster = await upgraded({ shards: 1, raft: { snapshotLogBytes, catchUpLogBytes: 0 } });
    await cluster.put('n1', 'old', 'v');
    const absent = ['n2', 'n3'].find((id) => id !== cluster.leaderOf(0))!;
    expect((await finalizeWithout(cluster, [absent])).state).toBe('finalized');
    expect(await cluster.execute('n1', INCREMENT)).toMatchObject({ kind: 'incremented' });
    for (let i = 0; i < 50; i++) await cluster.put('n1', `new${i}`, 'v');
    await cluster.scheduler.runFor(3_000);

    await cluster.start(absent);
    const replica = cluster.replica(absent, 1);
    const stored = kvMachineOf(replica);
    // After the power cut, only the pledge keeps an older build out.
    expect([stored.level, cluster.machine(absent).pledgedLevel]).toEqual([0, 1]);
    const hashes = (group: number) => new Set(cluster.nodes.map(({ host }) => host.get(group)!.machine.stateHash()));
    await cluster.until(() => hashes(0).size === 1 && hashes(1).size === 1, 'equal states');
    expect([kvMachineOf(replica).level, replica.machine !== stored]).toEqual([1, restored]);
  },
);

it('admits a joining node only once it supports the level', { tags: 'slow' }, async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
  await cluster.join('n4', ['n1'], 0);
  await cluster.until(() => cluster.warnings.join().includes('n4 does not support feature level 1'), 'the refusal');
  expect(cluster.controller().map()!.nodes).toHaveLength(3);
  await restart(cluster, 'n4', 1);
  await cluster.until(() => cluster.machine('n4').pledgedLevel === 1, 'n4 to join and pledge');
});

it('sends nothing to a member that was downgraded before it could pledge', { tags: 'slow' }, async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
  const joining = await cluster.join('n4', ['n1']);
  vi.spyOn(joining.maps, 'offer').mockReturnValue();
  await cluster.until(() => cluster.controller().map()!.nodes.length === 4, 'n4 to be registered');
  await restart(cluster, 'n4', 0);
  await cluster.scheduler.runFor(10_000);
  expect(cluster.node('n4').maps.map).toBeNull();
  await restart(cluster, 'n4', 1);
  await cluster.untilHealthy();
});
