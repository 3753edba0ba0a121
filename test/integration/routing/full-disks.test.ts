/** Requests to shards whose disks are full or nearly full. */
import { expect, it, vi } from 'vitest';
import type { KvRequest } from '../../../src/kv/node/index.ts';
import { ShardPortAdapter } from '../../../src/kv/reshard/migration/shard-port-adapter.ts';
import { ShardUnavailable } from '../../../src/shardctrl/index.ts';
import { get, put, SimCluster, unwrap } from '../../support/sim-cluster.ts';

const remove = (key: string): KvRequest => ({
  kind: 'delete',
  key: Buffer.from(key),
  condition: { kind: 'none' },
  idempotency: null,
});

/** Also waits for heartbeats to spread the change. */
async function setNearlyFull(cluster: SimCluster, ids: readonly string[], nearlyFull = true): Promise<void> {
  for (const id of ids) cluster.machine(id).disk.nearlyFull = nearlyFull;
  await cluster.scheduler.runFor(2_000);
}

it('rejects puts but serves deletes, reads and elections if most disks are nearly full', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1, seed: 36 });
  for (const key of ['a', 'b']) expect((await cluster.put('n1', key, 'v')).kind).toBe('stored');
  await setNearlyFull(cluster, ['n1', 'n2']);
  for (const id of ['n1', 'n2', 'n3']) {
    const detail = expect.stringContaining('nearly');
    const error = { code: 'unavailable', shard: 's1', detail };
    expect(await cluster.execute(id, put('c', 'v'), { timeoutMs: 500 })).toMatchObject({ kind: 'failed', error });
  }
  const { health, full_shards } = unwrap(await cluster.settle(cluster.node('n3').admin.cluster({}, 1_000)));
  expect(full_shards).toEqual(['s1']);
  expect(health).toBe(
    "s1 rejects writes that add data: delete keys or add disk space; 'quorate du' shows the largest prefixes" +
      '; n1 is short of disk space; n2 is short of disk space',
  );
  expect((await cluster.execute('n1', remove('a'))).kind).toBe('deleted');
  const leader = cluster.leaderOf(1)!;
  cluster.kill(leader);
  const other = ['n1', 'n2', 'n3'].find((id) => id !== leader)!;
  expect(await cluster.execute(other, get('b'))).toMatchObject({ kind: 'found' });
  expect(await cluster.execute(other, get('a'))).toMatchObject({ kind: 'missing' });
  await cluster.start(leader);
  await setNearlyFull(cluster, ['n1'], false);
  expect((await cluster.put('n3', 'c', 'v')).kind).toBe('stored');
  expect(cluster.errors).toEqual([]);
});

it('accepts writes if only one disk is nearly full', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1, seed: 37 });
  await setNearlyFull(cluster, [cluster.leaderOf(1)!]);
  expect((await cluster.put('n1', 'a', 'v')).kind).toBe('stored');
});

it('logs a nearly full disk once, even if the free space hovers around the limit', { tags: 'slow' }, async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1, seed: 37 });
  const warnings = () => cluster.warnings.filter((line) => line.startsWith('n1: disk space is low'));
  for (const nearlyFull of [true, false, true, false]) await setNearlyFull(cluster, ['n1'], nearlyFull);
  expect(warnings()).toHaveLength(1);
  await cluster.scheduler.runFor(30_000);
  await setNearlyFull(cluster, ['n1']);
  expect(warnings()).toHaveLength(2);
});

it('rejects a migration to a shard with nearly full disks, and delays one that has started', {
  tags: 'slow',
}, async () => {
  const cluster = await SimCluster.healthy({ nodes: 6, shards: 2, seed: 38 });
  const { maps, admin } = cluster.node('n1');
  const [from, to] = [maps.shard(1)!, maps.shard(2)!];
  const slot = from.slots[0]![0];
  const nodes = to.members.map(({ node }) => node);
  const move = (dry_run: boolean) => cluster.settle(admin.move({ slots: `${slot}`, to: 's2', dry_run }, 5_000));
  await setNearlyFull(cluster, nodes);
  const error = { code: 'plan_impossible', detail: expect.stringContaining('n4 has too little free disk space') };
  for (const dryRun of [true, false]) expect(await move(dryRun)).toMatchObject({ error });
  await setNearlyFull(cluster, nodes, false);

  // The destination does not respond until the disks have filled up.
  const probe = vi.spyOn(ShardPortAdapter.prototype, 'probeWritable').mockRejectedValue(new ShardUnavailable('busy'));
  unwrap(await move(false));
  await setNearlyFull(cluster, nodes);
  probe.mockRestore();
  await cluster.scheduler.runFor(30_000);
  expect(cluster.controller().latestPlan()).toMatchObject({ status: 'running' });
  expect(maps.ownerOf(slot)).toBe(1);
  await setNearlyFull(cluster, nodes, false);
  await cluster.untilPlanEnds();
  expect(maps.ownerOf(slot)).toBe(2);
  expect(cluster.errors).toEqual([]);
});

it('neither reads nor lists an expired key whose deletion cannot commit', { tags: 'slow' }, async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1, seed: 36 });
  expect((await cluster.put('n1', 'session', 'secret', { ttlMs: 5_000 })).kind).toBe('stored');
  expect((await cluster.put('n1', 'other', 'v')).kind).toBe('stored');
  for (const { disk } of cluster.machines.values()) disk.limitTo(disk.usedBytes());
  const leader = cluster.leaderOf(1)!;
  while (!cluster.machine(leader).log!.full) {
    void cluster.send(leader, put('other', 'x'.repeat(10_000)), { timeoutMs: 100 });
    await cluster.scheduler.runFor(50);
  }
  await cluster.scheduler.runFor(60_000);
  for (const id of ['n1', 'n2', 'n3']) {
    const error = { code: 'unavailable', detail: expect.stringContaining('key expired, but') };
    expect(await cluster.execute(id, get('session'))).toMatchObject({ kind: 'failed', error });
    expect(await cluster.execute(id, get('other'))).toMatchObject({ kind: 'found' });
    const range = { kind: 'list', start: Buffer.alloc(0), end: null, limit: 10, keysOnly: true } as const;
    const context = { timeoutMs: 5_000, noForward: false, requestId: 'test' };
    const list = await cluster.settle(
      cluster.node(id).kv.list({ ...range, consistency: 'linearizable', maxStalenessMs: null }, context),
    );
    expect(list.kind === 'page' ? list.items.map(({ key }) => String(key)) : list).toEqual(['other']);
  }
});
