/** Tests replicas that pause, lag and restart during reshards. */
import { describe, expect, it } from 'vitest';
import {
  expectBalancedShards,
  keysNamed,
  mapOf,
  nodeIds,
  putAll,
  SimCluster,
  startReshard,
  waitForPlan,
  wrongKeys,
} from './helpers.ts';

const KEYS = keysNamed('key-', 100);

describe('lagging replicas', () => {
  it('keep all data across reshards and a full restart with a tiny log limit', async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 2, seed: 401, raft: { snapshotLogBytes: 2_000 } });
    const value = (round: number) => (key: string) => `${key} ${round} ${'.'.repeat(100)}`;
    await putAll(cluster, KEYS, value(0));
    const sleeper = nodeIds(cluster).find(
      (id) => [0, 1, 2].every((group) => cluster.leaderOf(group) !== id) && cluster.node(id).host.has(1),
    )!;
    const awake = nodeIds(cluster).find((id) => id !== sleeper)!;
    const missed = cluster.replica(sleeper, 1).lastIndex;
    cluster.kill(sleeper);
    await waitForPlan(cluster, await startReshard(cluster, 3, awake));
    for (const round of [1, 2, 3]) await putAll(cluster, KEYS, value(round), awake);
    await cluster.start(sleeper);
    await cluster.untilHealthy();
    const leader = (): number => cluster.replica(cluster.leaderOf(1)!, 1).applied;
    await cluster.until(() => cluster.replica(sleeper, 1).applied === leader(), 'the lagging replica to catch up');
    // The missed entries were compacted, so the replica needed a snapshot.
    expect(cluster.replica(sleeper, 1).status().firstIndex).toBeGreaterThan(missed + 1);

    await waitForPlan(cluster, await startReshard(cluster, 2, sleeper));
    for (const id of nodeIds(cluster)) cluster.kill(id, 'power-cut');
    for (const id of nodeIds(cluster)) await cluster.start(id);
    await cluster.untilHealthy();
    for (const id of nodeIds(cluster)) expect(await wrongKeys(cluster, KEYS, value(3), id)).toEqual([]);
    await expectBalancedShards(cluster, 2);
    expect(cluster.errors).toEqual([]);
  });

  it('catch up after missing two reshards and serve while another replica is paused', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 2, seed: 402 });
    let round = 0;
    const value = (key: string): string => `${key} ${round}`;
    await putAll(cluster, KEYS, value);
    for (const sleeper of ['n3', 'n1']) {
      // All shards have a replica on each of three nodes.
      for (const { members } of mapOf(cluster).shards) expect(members.map(({ node }) => node)).toContain(sleeper);
      cluster.machine(sleeper).clock!.pause();
      const awake = nodeIds(cluster).filter((id) => id !== sleeper);
      const led = (group: number): boolean =>
        awake.some((id) => cluster.node(id).host.get(group)?.isReadyLeader === true);
      const groups = [0, ...mapOf(cluster).shards.map(({ id }) => id)];
      await cluster.until(() => groups.every(led), 'leaders among those who are awake');
      for (const shards of [3, 2]) {
        await waitForPlan(cluster, await startReshard(cluster, shards, awake[0]!));
        round++;
        await putAll(cluster, KEYS, value, awake[1]!);
      }
      cluster.machine(sleeper).clock!.resume();
      // Immediately, while its state is still stale.
      expect(await wrongKeys(cluster, KEYS, value, sleeper)).toEqual([]);
      await cluster.untilHealthy();
      cluster.watch.retentionMs = 1_000;
      const known = mapOf(cluster).shards.map(({ id }) => id);
      const gone = (id: string): boolean =>
        cluster
          .node(id)
          .host.groups()
          .every((group) => group === 0 || known.includes(group));
      await cluster.until(() => nodeIds(cluster).every(gone), 'retired shards to be gone everywhere');
      await expectBalancedShards(cluster, 2);
    }
    expect(cluster.errors).toEqual([]);
  });
});
