/**
 * Finalizes upgrades of simulated clusters. The test level stands in for the next release, and `incr` for
 * its new command.
 */
import { beforeAll, expect, it, onTestFinished, vi } from 'vitest';
import type { TxnRequest } from '../../../src/kv/api/data/keys.ts';
import type { KvRequest } from '../../../src/kv/api/index.ts';
import { kvMachineOf } from '../../../src/kv/cluster/replica/state-access.ts';
import { propose } from '../../../src/kv/cluster/rpc/waiting.ts';
import { incr } from '../../../src/kv/storage/store/commands/incr.ts';
import { put as putCommand } from '../../../src/kv/storage/store/commands/put.ts';
import { encodeCommand, type KvCommand } from '../../../src/kv/storage/store/index.ts';
import { NEWEST_LEVEL } from '../../../src/shardctrl/index.ts';
import { errorOf, put, SimCluster, unwrap } from '../../support/sim-cluster.ts';
import { SimRedis } from '../../support/sim-redis.ts';
import { gateAtTestLevel, TEST_LEVEL } from '../../support/test-level.ts';

const [OLD, NEW] = [NEWEST_LEVEL, TEST_LEVEL];
const TIMEOUT_MS = 5_000;
const INCREMENT: KvRequest = {
  kind: 'incr',
  key: Buffer.from('counter'),
  by: 1n,
  ttlMs: 0,
  condition: { kind: 'none' },
  idempotency: { key: 'once', fingerprint: new Uint8Array(16) },
};

beforeAll(() => gateAtTestLevel(incr));

const admin = (cluster: SimCluster) => cluster.node('n1').admin;
const finalize = (cluster: SimCluster) => cluster.settle(admin(cluster).finalizeUpgrade({}, TIMEOUT_MS));
const minLevels = (cluster: SimCluster) => [...cluster.machines.values()].map((machine) => machine.minLevel);
const reshard = (cluster: SimCluster, shards: number) =>
  cluster.settle(admin(cluster).reshard({ shards, by: 'slots', dry_run: false }, TIMEOUT_MS));

async function restart(cluster: SimCluster, id: string, level: number): Promise<void> {
  cluster.kill(id, 'power-cut');
  cluster.machine(id).supportedLevel = level;
  await cluster.start(id);
  await cluster.scheduler.runFor(3_000);
}

/** Returns a cluster at the old level whose nodes all support the new one. */
async function upgraded(options: Partial<Parameters<typeof SimCluster.healthy>[0]> = {}): Promise<SimCluster> {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2, ...options });
  for (const id of cluster.machines.keys()) await restart(cluster, id, NEW);
  await cluster.untilHealthy();
  return cluster;
}

/** Starts finalizing, and kills the nodes as soon as the last node has raised its minimum level. */
async function finalizeWithout(cluster: SimCluster, ids: readonly string[]) {
  const leader = cluster.replica(cluster.leaderOf(0)!, 0);
  const { lastIndex } = leader;
  const finalizing = admin(cluster).finalizeUpgrade({}, TIMEOUT_MS);
  await cluster.until(() => leader.lastIndex > lastIndex, 'the level to be proposed');
  for (const id of ids) cluster.kill(id, 'power-cut');
  return unwrap(await cluster.settle(finalizing));
}

it('starts a new cluster and its later shards at the newest level', { tags: 'slow' }, async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1, level: NEW });
  expect(await cluster.execute('n2', INCREMENT)).toMatchObject({ kind: 'incremented' });
  expect(minLevels(cluster)).toEqual([NEW, NEW, NEW]);
  unwrap(await reshard(cluster, 2));
  await cluster.untilPlanEnds();
  expect(cluster.shard(2).level).toBe(NEW);
  expect(unwrap(await cluster.settle(admin(cluster).cluster({}, TIMEOUT_MS))).upgrade).toBeUndefined();
});

it('starts a new cluster at the level of its oldest node', async () => {
  const cluster = new SimCluster({ nodes: 3, shards: 1, level: NEW });
  cluster.machine('n3').supportedLevel = OLD;
  for (const id of cluster.machines.keys()) await cluster.start(id);
  await cluster.put('n1', 'k', 'v');
  expect([cluster.node('n1').maps.level, cluster.shard(1).level, ...minLevels(cluster)]).toEqual([
    OLD,
    OLD,
    OLD,
    OLD,
    OLD,
  ]);
});

it('keeps a new command out of the log until finalization, and then accepts it on every node', async () => {
  const cluster = await upgraded({ nodes: 4, shards: 1 });
  const { lastIndex } = cluster.replica(cluster.leaderOf(1)!, 1);
  expect(errorOf(await cluster.execute('n2', INCREMENT)).code).toBe('upgrade_required');
  expect(cluster.replica(cluster.leaderOf(1)!, 1).lastIndex).toBe(lastIndex);
  expect(unwrap(await cluster.settle(admin(cluster).cluster({}, TIMEOUT_MS))).upgrade?.state).toBe('ready');

  expect(unwrap(await finalize(cluster))).toMatchObject({ state: 'finalized', level: NEW });
  expect(cluster.nodes.map(({ maps }) => maps.level)).toEqual([NEW, NEW, NEW, NEW]);
  expect(await cluster.execute('n4', INCREMENT)).toMatchObject({ kind: 'incremented' });
  expect(unwrap(await finalize(cluster)).state).toBe('finalized');
  expect(cluster.errors).toEqual([]);
});

it('ignores a gated command that reaches the log of a shard below its level', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
  const proposed = propose(cluster.replica(cluster.leaderOf(1)!, 1), encodeCommand(INCREMENT as KvCommand, 0));
  expect(await cluster.settle(proposed)).toMatchObject({ result: { kind: 'malformed' } });
  expect(cluster.shard(1).revision).toBe(0);
});

const txnOf = (success: readonly KvRequest[], failure: readonly KvRequest[] = []) =>
  ({ compare: [], success, failure, idempotency: null }) as TxnRequest;
const NESTED = { ...INCREMENT, idempotency: null };

it('keeps a new command in a transaction out of the log until finalization', { tags: 'slow' }, async () => {
  const cluster = await upgraded();
  const { kv } = cluster.node('n2');
  const context = { timeoutMs: TIMEOUT_MS, noForward: false, requestId: 'test' };
  const acrossShards = [put('a', 'v'), put('b', 'v')];
  const txns = [txnOf([NESTED]), txnOf([...acrossShards, NESTED]), txnOf(acrossShards, [NESTED])];
  const run = () => cluster.settle(Promise.all(txns.map((txn) => kv.transact(txn, context))));
  const lastIndexes = () => [1, 2].map((shard) => cluster.replica(cluster.leaderOf(shard)!, shard).lastIndex);
  const before = lastIndexes();
  expect(await run()).toMatchObject(txns.map(() => ({ error: { code: 'upgrade_required' } })));

  // Leases and Redis steps build transactions of their own, from puts.
  onTestFinished(gateAtTestLevel(putCommand));
  const grant = await cluster.settle(kv.leases.grant({ ttlMs: 5_000, scope: '' }, context));
  expect(errorOf(grant).code).toBe('upgrade_required');
  const reply = await new SimRedis(cluster).connect('n2').call('MSET {a} 1 {b} 2');
  expect(JSON.stringify(reply)).toContain('quorate upgrade finalize');
  expect(lastIndexes()).toEqual(before);

  unwrap(await finalize(cluster));
  expect(await run()).toMatchObject(txns.map(() => ({ kind: 'transacted' })));
});

it.each([
  { kind: 'txn', shard: 1 },
  { kind: 'txn_begin', home: 1 },
  { kind: 'txn_prepare', id: { home: 1, index: 1 } },
] as const)('ignores a gated command that reaches the log in a $kind', { tags: 'slow' }, async (step) => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
  const entry = encodeCommand({ ...step, part: { ...txnOf([NESTED]), startedMs: 0 } }, 0);
  const proposed = propose(cluster.replica(cluster.leaderOf(1)!, 1), entry);
  expect(await cluster.settle(proposed)).toMatchObject({ result: { kind: 'malformed' } });
});

it('raises no minimum level while a node is old or down, or a plan is unfinished', { tags: 'slow' }, async () => {
  const cluster = await upgraded();
  const expectBlocked = async (cause: string) => {
    expect(errorOf(await finalize(cluster))).toEqual({ code: 'conflict', detail: expect.stringContaining(cause) });
    expect(minLevels(cluster)).toEqual([OLD, OLD, OLD]);
  };
  await restart(cluster, 'n3', OLD);
  await expectBlocked('n3 runs an older build');
  cluster.kill('n3');
  await cluster.scheduler.runFor(4_000);
  await expectBlocked('n3 is unreachable');
  await restart(cluster, 'n3', NEW);
  unwrap(await reshard(cluster, 3));
  await expectBlocked('plan is not finished');
});

it('raises no minimum level if a node has stopped too recently to count as down', { tags: 'slow' }, async () => {
  const cluster = await upgraded();
  cluster.kill('n3');
  expect(errorOf(await finalize(cluster)).detail).toContain('n3');
  expect(minLevels(cluster)).toEqual([OLD, OLD, OLD]);
});

it('does not commit the level if a node is downgraded between its heartbeat and the request', {
  tags: 'slow',
}, async () => {
  const cluster = await upgraded({ nodes: 4 });
  const finalizing = admin(cluster).finalizeUpgrade({}, TIMEOUT_MS);
  await cluster.until(() => cluster.machine('n1').minLevel === NEW, 'n1 to raise its level');
  await restart(cluster, 'n4', OLD);
  expect(errorOf(await cluster.settle(finalizing)).detail).toContain('n4 did not raise');
  expect(errorOf(await finalize(cluster)).detail).toContain('n1, n2, n3 can no longer be rolled back');
  expect(cluster.controller().map()!.targetLevel).toBe(OLD);
  expect(await cluster.put('n4', 'k', 'v')).toMatchObject({ kind: 'stored' });
  await restart(cluster, 'n4', NEW);
  expect(unwrap(await finalize(cluster)).state).toBe('finalized');
});

it('holds back features and plans until a shard has logged the level, also under a new leader', {
  tags: 'slow',
}, async () => {
  const cluster = await upgraded({ nodes: 4, shards: 4, replicas: 2 });
  expect((await finalizeWithout(cluster, ['n4'])).state).toBe('finalizing');
  expect(errorOf(await cluster.execute('n1', INCREMENT)).code).toBe('unavailable');
  expect(errorOf(await reshard(cluster, 3)).detail).toBe('an upgrade is being finalized');
  await restart(cluster, cluster.leaderOf(0)!, NEW);
  await cluster.start('n4');
  await cluster.until(() => cluster.nodes.every(({ maps }) => maps.level === NEW), 'the level to be active');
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
    // Without a flush, the seed would decide how much of the state survives the power cut, and so at which level it restarts.
    await cluster.settle(cluster.replica(absent, 1).compactLog());
    expect((await finalizeWithout(cluster, [absent])).state).toBe('finalized');
    expect(await cluster.execute('n1', INCREMENT)).toMatchObject({ kind: 'incremented' });
    for (let i = 0; i < 50; i++) await cluster.put('n1', `new${i}`, 'v');
    await cluster.scheduler.runFor(3_000);

    await cluster.start(absent);
    const replica = cluster.replica(absent, 1);
    const stored = kvMachineOf(replica);
    // After the power cut, only the minimum level keeps an older build out.
    expect([stored.level, cluster.machine(absent).minLevel]).toEqual([OLD, NEW]);
    const hashes = (group: number) => new Set(cluster.nodes.map(({ host }) => host.get(group)!.machine.stateHash()));
    await cluster.until(() => hashes(0).size === 1 && hashes(1).size === 1, 'equal states');
    expect([kvMachineOf(replica).level, replica.machine !== stored]).toEqual([NEW, restored]);
  },
);

it('admits a joining node only once it supports the level', { tags: 'slow' }, async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1, level: NEW });
  await cluster.join('n4', ['n1'], OLD);
  await cluster.until(
    () => cluster.warnings.join().includes(`n4 does not support feature level ${NEW}`),
    'the refusal',
  );
  expect(cluster.controller().map()!.nodes).toHaveLength(3);
  await restart(cluster, 'n4', NEW);
  await cluster.until(() => cluster.machine('n4').minLevel === NEW, 'n4 to join');
});

it('lets an invited node wait for its upgrade, although it can fetch the map', { tags: 'slow' }, async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1, level: NEW });
  await cluster.join('n4', ['n1'], OLD);
  const added = await cluster.settle(admin(cluster).addNode({ peer: 'n4:7101' }, TIMEOUT_MS));
  expect(errorOf(added).detail).toContain(`n4 does not support feature level ${NEW}`);
  await cluster.scheduler.runFor(10_000);
  expect(cluster.errors).toEqual([]);
  expect(cluster.node('n4').maps.map).toBeNull();
  await restart(cluster, 'n4', NEW);
  await cluster.until(() => cluster.machine('n4').minLevel === NEW, 'n4 to join');
});

it('sends nothing to a member that was downgraded before its first map', { tags: 'slow' }, async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1, level: NEW });
  const joining = await cluster.join('n4', ['n1'], NEW);
  vi.spyOn(joining.maps, 'offer').mockReturnValue();
  await cluster.until(() => cluster.controller().map()!.nodes.length === 4, 'n4 to be registered');
  await restart(cluster, 'n4', OLD);
  await cluster.scheduler.runFor(10_000);
  expect(cluster.node('n4').maps.map).toBeNull();
  await restart(cluster, 'n4', NEW);
  await cluster.untilHealthy();
});
