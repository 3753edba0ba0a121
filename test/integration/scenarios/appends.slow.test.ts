/** Tests concurrent appends during reshards, restarts and network faults. */
import { describe, expect, it } from 'vitest';
import { networkFaults } from '../../sim/faults/catalog.ts';
import { Appenders } from './appenders.ts';
import {
  expectBalancedShards,
  keysNamed,
  mapOf,
  nodeIds,
  putAll,
  reshard,
  SimCluster,
  startReshard,
  waitForPlan,
  wrongKeys,
} from './helpers.ts';

const LISTS = keysNamed('list-', 8);
const KEYS = keysNamed('key-', 100);
const same = (key: string): string => key;

/** Cuts power to all of a shard's machines, then restarts them one by one. */
async function restartShard(cluster: SimCluster, shard: number): Promise<void> {
  const members = mapOf(cluster)
    .shards.find(({ id }) => id === shard)!
    .members.map(({ node }) => node);
  for (const id of members) cluster.kill(id, 'power-cut');
  await cluster.scheduler.runFor(500);
  for (const id of members) {
    await cluster.start(id);
    await cluster.scheduler.runFor(200);
  }
  await cluster.untilHealthy();
}

describe('appends', () => {
  it('survive growing, shrinking and stopping all but the last shard', async () => {
    const cluster = await SimCluster.healthy({ nodes: 6, shards: 1, seed: 301 });
    await putAll(cluster, KEYS, same);
    const appenders = Appenders.start(cluster, LISTS, 1);
    for (const shards of [3, 1]) {
      const before = appenders.acknowledged;
      await reshard(cluster, shards);
      expect(appenders.acknowledged).toBeGreaterThan(before);
    }
    await expectBalancedShards(cluster, 1);
    const [last] = mapOf(cluster).shards;
    const members = last!.members.map(({ node }) => node);
    for (const id of nodeIds(cluster)) if (!members.includes(id)) cluster.kill(id);
    await cluster.until(() => cluster.leaderOf(last!.id) !== null, 'the last shard to have a leader');
    const { acknowledged, ...rest } = await appenders.stop();
    expect(acknowledged).toBeGreaterThan(20);
    expect(rest).toEqual({ rejected: 0, unknown: 0, violations: [] });
    for (const id of members) expect(await wrongKeys(cluster, KEYS, same, id)).toEqual([]);
  });

  it('keep their per-client order across reshards and shard restarts', async () => {
    const cluster = await SimCluster.healthy({ nodes: 6, shards: 2, seed: 302 });
    const appenders = Appenders.start(cluster, LISTS, 4);
    const plan = await startReshard(cluster, 5);
    await cluster.until(() => mapOf(cluster).epoch > 4, 'the plan to be midway');
    await restartShard(cluster, 1);
    await waitForPlan(cluster, plan);
    await restartShard(cluster, 3);
    const back = await startReshard(cluster, 2);
    await restartShard(cluster, 2);
    await waitForPlan(cluster, back);
    await expectBalancedShards(cluster, 2);
    const { acknowledged, ...rest } = await appenders.stop();
    expect(acknowledged).toBeGreaterThan(100);
    expect(rest).toEqual({ rejected: 0, unknown: 0, violations: [] });
    expect(cluster.errors).toEqual([]);
  });

  it('keep their order when messages are lost, duplicated and reordered', async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 2, seed: 303 });
    const { network, http } = cluster;
    network.setFaults({
      ...networkFaults(new Set(), cluster.random.fork('faults')),
      loss: 0.02,
      duplicate: 0.1,
      reorder: 0.05,
      reset: 0.002,
      held: 0.3,
      late: 0.3,
      lateMs: 4_000,
    });
    http.faults.loss = 0.03;
    const appenders = Appenders.start(cluster, LISTS, 4);
    for (const shards of [4, 2]) {
      const plan = await startReshard(cluster, shards);
      await cluster.until(() => cluster.controller().plan(plan)?.status !== 'running', 'the plan to end', 300_000);
    }
    // The plans may finish early, so continue until enough appends have succeeded.
    await cluster.until(() => appenders.acknowledged > 100, 'the appends', 300_000);
    const { lost, duplicated, reordered, resets } = network.stats;
    expect(Math.min(lost, duplicated, reordered, resets)).toBeGreaterThan(5);
    network.setFaults({ loss: 0, duplicate: 0, reorder: 0, reset: 0, held: 0, late: 0 });
    http.faults.loss = 0;
    await cluster.untilHealthy();
    const { acknowledged, violations } = await appenders.stop();
    expect(violations).toEqual([]);
    expect(acknowledged).toBeGreaterThan(100);
    await expectBalancedShards(cluster, 2);
  });
});
