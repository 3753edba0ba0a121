/** All disks take longer to sync than an election or attempt timeout, as on overloaded shared storage. */
import { describe, expect, it } from 'vitest';
import { index } from '../../../src/raft/index.ts';
import { SlotState } from '../../../src/shardctrl/index.ts';
import { put, SimCluster, unwrap } from '../../support/sim-cluster.ts';

function slowDown(cluster: SimCluster, syncMs: number): void {
  for (const { log } of cluster.machines.values()) log!.setSyncLatency(syncMs, syncMs);
}

it('keeps the leader and completes its writes if all disks are equally slow', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
  const leader = cluster.leaderOf(1)!;
  const { term } = cluster.replica(leader, 1);
  slowDown(cluster, 3_500);
  const value = 'x'.repeat(100_000);
  const other = ['n1', 'n2', 'n3'].find((id) => id !== leader)!;
  const writes = Array.from({ length: 20 }, (_, i) => cluster.send(other, put(`k${i}`, value), { timeoutMs: 40_000 }));
  const outcomes = await cluster.settle(Promise.all(writes));
  expect(outcomes.filter(({ kind }) => kind !== 'stored')).toEqual([]);
  expect([cluster.leaderOf(1), cluster.replica(leader, 1).term]).toEqual([leader, term]);
});

describe('a write waiting for a slow disk', () => {
  it.each([
    ['local', 1, true] as const,
    // With some seeds, the followers' first slow sync holds more entries than the leader's.
    ...[1, 2, 3, 4, 5, 6].map((seed) => ['forwarded', seed, false] as const),
  ])('is not proposed again every second: %s, seed %i', async (_, seed, local) => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1, seed });
    const leader = cluster.leaderOf(1)!;
    const by = local ? leader : ['n1', 'n2', 'n3'].find((id) => id !== leader)!;
    // The entries that initialize the shard must not wait for the slow disk too.
    await cluster.settle(cluster.send(by, put('first', 'v')));
    const before = cluster.replica(leader, 1).lastIndex;
    slowDown(cluster, 3_500);
    const value = 'x'.repeat(100_000);
    const writes = Array.from({ length: 20 }, (_, i) =>
      cluster.send(by, put(`k${i}`, value, { idempotencyKey: `t${i}` }), { timeoutMs: 20_000 }),
    );
    const outcomes = await cluster.settle(Promise.all(writes));
    expect(outcomes.map(({ kind }) => kind)).toEqual(writes.map(() => 'stored'));
    expect(cluster.leaderOf(1)).toBe(leader);
    const { lastIndex } = cluster.replica(leader, 1);
    const since = cluster.replica(leader, 1).entriesFrom(index(before + 1), Number.POSITIVE_INFINITY);
    expect(since).toHaveLength(lastIndex - before);
    expect(since.filter(({ data }) => data.length > value.length).length).toBeLessThanOrEqual(2 * 20);
  });
});

it.each([1_300, 2_500])('completes a cutover if a sync takes %i ms', async (syncMs) => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
  unwrap(await cluster.settle(cluster.node('n1').admin.move({ slots: '0-99', to: 's2', dry_run: false }, 5_000)));
  const frozen = (): boolean => cluster.shard(1).countIn(SlotState.Frozen) > 0;
  await cluster.scheduler.runWhile(() => !frozen());
  slowDown(cluster, syncMs);
  const tookMs = await cluster.until(() => !frozen(), 'the slots to unfreeze', 120_000);
  expect(tookMs).toBeLessThan(12 * syncMs);
  await cluster.untilPlanEnds();
  expect(cluster.controller().latestPlan()?.status).toBe('done');
});
