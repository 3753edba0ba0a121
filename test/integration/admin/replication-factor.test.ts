/** Tests plans that change the number of replicas of existing shards. */
import { expect, it } from 'vitest';
import type { ReshardRequest } from '../../../src/kv/api/index.ts';
import { SimCluster, unwrap } from '../../support/sim-cluster.ts';

const TIMEOUT_MS = 5_000;

const reshard = (cluster: SimCluster, request: Partial<ReshardRequest>) =>
  cluster.settle(cluster.node('n1').admin.reshard({ shards: 2, dry_run: false, ...request }, TIMEOUT_MS));

const latest = async (cluster: SimCluster) =>
  unwrap(await cluster.settle(cluster.node('n1').admin.latestPlan({}, TIMEOUT_MS)));

/** The voters of each shard according to its Raft leader. */
const voters = (cluster: SimCluster): string[][] =>
  cluster
    .controller()
    .map()!
    .shards.map(({ id }) =>
      cluster
        .replica(cluster.leaderOf(id)!, id)
        .conf.voters.map(({ node }) => node)
        .sort(),
    );

it('raises and lowers the factor as the dry run shows, and keeps it', async () => {
  const cluster = await SimCluster.healthy({ nodes: 5, shards: 2 });
  await cluster.put('n1', 'key', 'value');
  for (const replicas of [5, 2]) {
    const preview = unwrap(await reshard(cluster, { replicas, dry_run: true }));
    expect(unwrap(await reshard(cluster, { replicas })).state).toBe('running');
    await cluster.untilPlanEnds();
    expect(voters(cluster)).toEqual(preview.replica_changes?.map(({ after }) => [...after].sort()));
    expect(await latest(cluster)).toMatchObject({
      state: 'done',
      replica_changes: [{ phase: 'done' }, { phase: 'done' }],
    });
    await cluster.scheduler.runFor(10_000);
    expect(voters(cluster).map(({ length }) => length)).toEqual([replicas, replicas]);
    expect(await cluster.value('n2', 'key')).toBe('value');
  }
});

it('changes the shard count in the same plan and leaves excluded shards alone', { tags: 'slow' }, async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
  unwrap(await reshard(cluster, { shards: 3, replicas: 2, exclude_shards: ['s1'] }));
  await cluster.untilPlanEnds();
  expect(voters(cluster).map(({ length }) => length)).toEqual([3, 2, 2]);
});

it('waits while paused, removes a node that failed meanwhile, and cannot grow onto it', { tags: 'slow' }, async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
  const { admin } = cluster.node('n1');
  const { id } = unwrap(await reshard(cluster, { replicas: 2 }));
  unwrap(await cluster.settle(admin.pausePlan({ id }, TIMEOUT_MS)));
  cluster.kill('n2');
  await cluster.scheduler.runFor(15_000);
  expect(voters(cluster).flat()).toHaveLength(6);
  unwrap(await cluster.settle(admin.resumePlan({ id }, TIMEOUT_MS)));
  await cluster.untilPlanEnds();
  expect(voters(cluster).flat()).toEqual(['n1', 'n3', 'n1', 'n3']);
  expect(await reshard(cluster, { replicas: 3 })).toMatchObject({ error: { code: 'plan_impossible' } });
});

it('starts no change after a cancellation', { tags: 'slow' }, async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
  const { id } = unwrap(await reshard(cluster, { replicas: 2 }));
  unwrap(await cluster.settle(cluster.node('n1').admin.cancelPlan({ id }, TIMEOUT_MS)));
  await cluster.scheduler.runFor(10_000);
  expect(await latest(cluster)).toMatchObject({ state: 'cancelled', replica_changes: [{}, { phase: 'cancelled' }] });
  expect(voters(cluster)[1]).toHaveLength(3);
});

it('reports the changes that finish after a cancellation', async () => {
  const cluster = await SimCluster.healthy({ nodes: 4, shards: 3 });
  const { id } = unwrap(await reshard(cluster, { shards: 3, replicas: 4 }));
  await cluster.until(() => cluster.controller().changes().length > 0, 'a change to begin');
  unwrap(await cluster.settle(cluster.node('n1').admin.cancelPlan({ id }, TIMEOUT_MS)));
  await cluster.scheduler.runFor(20_000);
  const phases = voters(cluster).map(({ length }) => (length === 4 ? 'done' : 'cancelled'));
  expect(phases).toContain('done');
  expect((await latest(cluster)).replica_changes?.map(({ phase }) => phase)).toEqual(phases);
});
