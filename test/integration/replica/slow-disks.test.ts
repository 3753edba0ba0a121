/** Disks on which one sync takes longer than an election timeout, or than one try of asking a shard: all of them, as where one storage serves all machines. */
import { describe, expect, it } from 'vitest';
import { index } from '../../../src/raft/index.js';
import { SlotState } from '../../../src/shardctrl/index.js';
import { put, SimCluster, unwrap } from '../../support/sim-cluster.js';

function slowDown(cluster: SimCluster, syncMs: number): void {
  for (const { log } of cluster.machines.values()) log!.setSyncLatency(syncMs, syncMs);
}

it('F37: a leader whose disk is as slow as all others stays, and what it took is answered', async () => {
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

describe('a write that was passed on', () => {
  it.each([
    ['led here', true],
    ['passed on', false],
  ])('is not put into a slow disk’s log again for each second that it waits: %s', async (_, local) => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
    const leader = cluster.leaderOf(1)!;
    const by = local ? leader : ['n1', 'n2', 'n3'].find((id) => id !== leader)!;
    const before = cluster.replica(leader, 1).lastIndex;
    slowDown(cluster, 3_500);
    const value = 'x'.repeat(100_000);
    const writes = Array.from({ length: 20 }, (_, i) =>
      cluster.send(by, put(`k${i}`, value, { token: `t${i}` }), { timeoutMs: 20_000 }),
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

it.each([1_300, 2_500])('F62: slots that are frozen are served again, though a sync takes %i ms', async (syncMs) => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
  unwrap(await cluster.settle(cluster.node('n1').admin.move({ slots: '0-99', to: 's2', dry_run: false }, 5_000)));
  const frozen = (): boolean => cluster.shard(1).countIn(SlotState.Frozen) > 0;
  await cluster.scheduler.runWhile(() => !frozen());
  slowDown(cluster, syncMs);
  const tookMs = await cluster.until(() => !frozen(), 'an end of the pause', 120_000);
  expect(tookMs).toBeLessThan(12 * syncMs);
  await cluster.untilPlanEnds();
  expect(cluster.controller().latestPlan()?.status).toBe('done');
});
