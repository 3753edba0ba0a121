/** Tests how `defaults.rebuild_after_ms` of the nodes combines with an operator's `rebuild_after`. */
import { expect, it } from 'vitest';
import { FIRST_LEVEL, NEWEST_LEVEL } from '../../../src/shardctrl/index.ts';
import { SimCluster, unwrap } from '../../support/sim-cluster.ts';

async function restartWith(cluster: SimCluster, defaultRebuildAfterMs: number | null): Promise<void> {
  // A cluster of the first level cannot be upgraded node by node.
  for (const id of cluster.machines.keys()) cluster.kill(id);
  for (const id of cluster.machines.keys()) {
    Object.assign(cluster.machine(id), { defaultRebuildAfterMs, supportedLevel: NEWEST_LEVEL });
    await cluster.start(id);
  }
  await cluster.untilHealthy();
}

async function rebuildAfter(cluster: SimCluster): Promise<string | null> {
  await cluster.scheduler.runFor(2_000);
  return unwrap(await cluster.settle(cluster.node('n1').admin.settings({}, 8_000))).rebuild_after;
}

const choose = async (cluster: SimCluster, value: string | null) =>
  unwrap(await cluster.settle(cluster.node('n1').admin.changeSettings({ rebuild_after: value }, 8_000)));

it.each([null, '7m'])('follows the configuration until an operator chooses %s', async (chosen) => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
  await restartWith(cluster, 300_000);
  expect(await rebuildAfter(cluster)).toBe('5m');
  await restartWith(cluster, null);
  expect(await rebuildAfter(cluster)).toBeNull();
  await choose(cluster, chosen);
  await restartWith(cluster, 300_000);
  expect(await rebuildAfter(cluster)).toBe(chosen);
});

it.each([
  [null, '5m'],
  ['7m', '7m'],
])('turns %s into %s in a cluster from the first feature level', async (before, after) => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1, level: FIRST_LEVEL });
  if (before !== null) await choose(cluster, before);
  expect(cluster.controller().settings()).not.toHaveProperty('rebuildAfterSource');
  await restartWith(cluster, 300_000);
  expect(await rebuildAfter(cluster)).toBe(after);
});
