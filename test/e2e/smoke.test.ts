/** The fast tier's run on real processes: three nodes reshard under load while a leader is killed. */
import { expect, it, onTestFinished } from 'vitest';
import { CONSISTENT, checkByReads } from './support/consistency.ts';
import { keysNamed } from './support/keys.ts';
import { fill, Load, newHistory } from './support/load.ts';
import { auditMaps, NO_DEFECTS, startReshard, waitForPlan } from './support/resharding.ts';
import { clusterForTest } from './support/test-cluster.ts';

it('keeps every acknowledged write through a reshard and a leader kill', async () => {
  const cluster = await clusterForTest({ nodes: 3, shards: 2 });
  const keys = keysNamed('smoke/', 300);
  const history = newHistory();
  await fill(cluster.endpoints, keys, history);
  const load = Load.start({ endpoints: cluster.endpoints, safe: 4, plain: 0, keys, history });
  onTestFinished(() => load.stop());

  const before = await cluster.map();
  const leader = await cluster.leaderOf('s1');
  const { id } = await startReshard(cluster, 3);
  await cluster.kill(leader);
  await cluster.whenReady(leader);
  expect(await waitForPlan(cluster, id)).toMatchObject({ state: 'done' });
  await load.stop();

  expect(load.failures).toEqual([]);
  expect(load.acknowledged).toBeGreaterThan(0);
  expect(await checkByReads(cluster.endpoints, keys, history)).toEqual(CONSISTENT);
  const after = await cluster.map();
  expect(after.shards).toHaveLength(3);
  expect(await auditMaps(cluster, before, after)).toEqual(NO_DEFECTS);
});
