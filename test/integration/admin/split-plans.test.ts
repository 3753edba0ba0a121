/** Tests plans that split, through the admin API: methods, placement, resources and repairs meanwhile. */
import { afterEach, expect, it, vi } from 'vitest';
import type { ReshardRequest } from '../../../src/kv/api/index.ts';
import { Budget } from '../../../src/kv/config/resources/budget.ts';
import { MigrationSource } from '../../../src/kv/reshard/migration/source.ts';
import { groupOf, nodesOf } from '../../../src/shardctrl/index.ts';
import { keysNamed, mapOf, putAll, SimCluster, unwrap, waitForPlan, wrongKeys } from '../scenarios/helpers.ts';

const KEYS = keysNamed('key-', 60);
const same = (key: string): string => key;

async function start(nodes: number, shards: number) {
  const cluster = await SimCluster.healthy({ nodes, shards });
  await putAll(cluster, KEYS, same);
  const { admin } = cluster.node('n1');
  const reshard = async (request: Partial<ReshardRequest>) =>
    unwrap(await cluster.settle(admin.reshard({ shards: 2, dry_run: false, ...request }, 5_000)));
  const finish = async () => {
    const plan = await waitForPlan(cluster, 'p1');
    expect(await wrongKeys(cluster, KEYS, same)).toEqual([]);
    expect(cluster.errors).toEqual([]);
    return plan;
  };
  const membersOf = (shard: number): string =>
    nodesOf(groupOf(mapOf(cluster), shard)!)
      .toSorted()
      .join();
  return { cluster, admin, reshard, finish, membersOf };
}

const methodsOf = (moves: readonly { readonly method: string }[]): string[] => moves.map(({ method }) => method);

/** As if a transaction held a lock in the slots. */
const deferSplits = () =>
  vi
    .spyOn(MigrationSource.prototype, 'cutOver')
    .mockResolvedValue({ ok: true, value: { kind: 'rejected', shard: 1, reason: { kind: 'busy' } } });

afterEach(() => vi.restoreAllMocks());

it('doubles the shards without waiting for any timer, whatever the copy rate', async () => {
  const { reshard, finish } = await start(3, 2);
  expect(methodsOf((await reshard({ shards: 4, max_rate_bytes: 1_024 })).moves)).toEqual(['split', 'split']);
  const { createdMs, moves } = await finish();
  for (const move of moves) expect(move.publishedMs! - createdMs).toBeLessThan(300);
});

it('spreads the leaders of the new shards within seconds', { tags: 'slow' }, async () => {
  const { cluster, reshard, finish } = await start(3, 1);
  await cluster.scheduler.runFor(15_000);
  await reshard({ shards: 6 });
  await finish();
  const leaders = () =>
    mapOf(cluster)
      .shards.map(({ id }) => cluster.leaderOf(id))
      .toSorted();
  await cluster.until(() => leaders().join() === 'n1,n1,n2,n2,n3,n3', 'even leaders', 10_000);
});

it('shows the method in the dry run, the plan and the receipts', { tags: 'slow' }, async () => {
  const { cluster, admin, reshard, finish } = await start(3, 2);
  expect(methodsOf((await reshard({ shards: 3, method: 'copy', dry_run: true })).moves)).toEqual(['copy', 'copy']);
  for (const dry_run of [true, false])
    expect(methodsOf((await reshard({ shards: 3, dry_run })).moves)).toEqual(['copy', 'split']);
  await finish();
  const { receipts } = unwrap(await cluster.settle(admin.receipts({ id: 'p1', after: 0, limit: 2 }, 5_000)));
  expect(methodsOf(receipts)).toEqual(['split', 'copy']);
  expect(receipts[0]).toMatchObject({ slot_count: 2_731, source_checksum: receipts[0]!.destination_checksum });
});

it('copies from a shard whose node lacks the disk space to split it', async () => {
  const { cluster, reshard } = await start(3, 1);
  vi.spyOn(cluster.replica('n2', 1).engine, 'sizeBytes').mockResolvedValue(2 ** 40);
  expect(await reshard({})).toMatchObject({
    moves: [{ method: 'copy' }],
    warnings: ['s1 is copied from, not split: n2 has too little free disk space and needs 103 GiB more'],
  });
});

it('reserves disk space for each new shard of a source', async () => {
  const { cluster, reshard } = await start(3, 1);
  const { freeBytes } = cluster.machine('n2').disk.space();
  vi.spyOn(cluster.replica('n2', 1).engine, 'sizeBytes').mockResolvedValue(freeBytes / 2);
  expect(methodsOf((await reshard({ shards: 2, dry_run: true })).moves)).toEqual(['split']);
  expect(methodsOf((await reshard({ shards: 3, dry_run: true })).moves)).toEqual(['copy', 'copy']);
});

it('copies from a shard whose node cannot host the new shards even briefly', { tags: 'slow' }, async () => {
  const { cluster, reshard } = await start(6, 1);
  cluster.kill('n3');
  cluster.machine('n3').budget = new Budget({ openFiles: 128, memoryBytes: 2 ** 32, nodes: 1 });
  await cluster.start('n3');
  await cluster.untilHealthy();
  expect((await reshard({ shards: 3, dry_run: true })).warnings).toEqual([
    's1 is copied from, not split: n3 would host 4 replicas, but it has capacity for 3; raise its open file limit (ulimit -n) from 128 to 256, or add nodes',
  ]);
});

it('moves the new shard to its own nodes before the plan is done', { tags: 'slow' }, async () => {
  const { reshard, finish, membersOf } = await start(6, 1);
  expect((await reshard({})).replica_changes).toMatchObject([{ shard: 's2', phase: 'waiting' }]);
  await finish();
  expect([1, 2].map(membersOf)).toEqual(['n1,n2,n3', 'n4,n5,n6']);
});

it('stays ready and healthy while a paused plan has not split yet', { tags: 'slow' }, async () => {
  const { cluster, admin, reshard, finish } = await start(3, 1);
  await reshard({ shards: 4 });
  unwrap(await cluster.settle(admin.pausePlan({ id: 'p1' }, 5_000)));
  await cluster.scheduler.runFor(15_000);
  const { shards } = unwrap(await cluster.settle(admin.cluster({}, 5_000)));
  expect(shards.at(-1)).toMatchObject({ id: 's4', state: 'creating', slot_count: 0 });
  expect(cluster.nodes.map((node) => node.admin.readiness().ready)).toEqual([true, true, true]);
  expect(cluster.warnings).toEqual([]);
  unwrap(await cluster.settle(admin.resumePlan({ id: 'p1' }, 5_000)));
  await finish();
});

it('rebuilds a lost replica of the source while the cutover of its split is deferred', { tags: 'slow' }, async () => {
  const { cluster, admin, reshard, finish, membersOf } = await start(4, 1);
  unwrap(await cluster.settle(admin.changeSettings({ rebuild_after: '1s' }, 5_000)));
  const deferral = deferSplits();
  await reshard({});
  await cluster.until(() => cluster.leaderOf(2) !== null, 'the new shard');
  cluster.kill('n3');
  await cluster.until(() => cluster.leaderOf(0) !== null && membersOf(1) === 'n1,n2,n4', 'the rebuild', 60_000);
  deferral.mockRestore();
  await finish();
  await cluster.until(() => membersOf(mapOf(cluster).shards.at(-1)!.id) === 'n1,n2,n4', 'the new shard to move');
});
