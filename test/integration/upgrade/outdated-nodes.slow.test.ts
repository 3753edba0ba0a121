/** Nodes that are two releases apart do not work together, and both sides say what to do. */
import { expect, it } from 'vitest';
import { NEWEST_LEVEL } from '../../../src/shardctrl/index.ts';
import { SimCluster } from '../../support/sim-cluster.ts';

const [TOO_OLD, PREVIOUS] = [NEWEST_LEVEL - 2, NEWEST_LEVEL - 1];
const ADVICE = 'first upgrade every node to 0.7.0';

async function restart(cluster: SimCluster, ids: readonly string[], level: number): Promise<void> {
  for (const id of ids) cluster.kill(id);
  for (const id of ids) {
    cluster.machine(id).supportedLevel = level;
    await cluster.start(id);
  }
}

it('never reports a node as ready that has skipped a release, and lets it go back', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2, level: TOO_OLD });
  await restart(cluster, ['n3'], NEWEST_LEVEL);
  const { admin } = cluster.node('n3');
  await cluster.scheduler.runWhile(() => !admin.readiness().ready, cluster.scheduler.nowMs + 20_000);
  expect(admin.readiness()).toMatchObject({ ready: false, checks: [{ detail: expect.stringContaining(ADVICE) }] });
  expect(cluster.errors.join()).toMatch(new RegExp(`peer n3 refused: unknown_version: n1 .*${ADVICE}`));
  await cluster.put('n1', 'k', 'v');
  expect(cluster.machine('n3').minLevel).toBe(TOO_OLD);
  await restart(cluster, ['n3'], PREVIOUS);
  await cluster.untilHealthy();
  expect(await cluster.value('n3', 'k')).toBe('v');
});

it('serves without a forgotten node, and takes it back once it is upgraded', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2, level: TOO_OLD });
  await restart(cluster, ['n1', 'n2'], NEWEST_LEVEL);
  await cluster.scheduler.runFor(20_000);
  expect(['n1', 'n2', 'n3'].map((id) => cluster.node(id).admin.readiness().ready)).toEqual([true, true, false]);
  await cluster.put('n1', 'k', 'v');
  await restart(cluster, ['n3'], NEWEST_LEVEL);
  await cluster.untilHealthy();
  expect(await cluster.value('n3', 'k')).toBe('v');
});

it('tells a joining node to upgrade', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
  cluster.add('n4', [...cluster.bootstrap.nodes.values()], TOO_OLD);
  await cluster.start('n4');
  await cluster.until(() => /refused: unknown_version: n4 .* upgrade it/.test(cluster.errors.join()), 'the advice');
  await restart(cluster, ['n4'], NEWEST_LEVEL);
  await cluster.until(() => cluster.node('n4').admin.readiness().ready, 'n4 to join');
});
