/** Raising and cutting `workers`. */
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { Load } from '../support/load.ts';
import { type LocalCluster, type LocalNode, until } from '../support/local-cluster.ts';
import { clusterForTest, outputOf } from '../support/test-cluster.ts';
import { buildRelease, hasHistory, NEEDS_HISTORY, RELEASES } from '../upgrade/previous-release.ts';
import { SETTLE_MS, setWorkers, whenStrict, whenView, workerCounts } from './support.ts';

const KEYS = Array.from({ length: 60 }, (_, i) => `k${i}`);

async function restartWith(cluster: LocalCluster, node: LocalNode, workers: number): Promise<void> {
  await outputOf(cluster, ['nodes', 'ok-to-stop', node.id]);
  expect(await cluster.kill(node, 'SIGTERM')).toBe(0);
  setWorkers(node, workers);
  await cluster.whenReady(node);
  await whenStrict(cluster);
}

async function fill(cluster: LocalCluster): Promise<() => Promise<void>> {
  const client = cluster.connect();
  await Promise.all(KEYS.map((key) => client.put(`stored/${key}`, key)));
  return async () => {
    const items = await Promise.all(KEYS.map((key) => client.get(`stored/${key}`)));
    expect(items.map((item) => item?.value.toString())).toEqual(KEYS);
  };
}

it('goes from 1 to 3 to 2 workers under load without a failed request', { timeout: 400_000 }, async () => {
  const cluster = await clusterForTest({ shards: 1, maxWorkers: 3 });
  const expectStored = await fill(cluster);
  expect(cluster.workerPids(cluster.node('n1')).size).toBe(0);
  const load = Load.start({ endpoints: cluster.endpoints, safe: 4, plain: 0, keys: KEYS, pauseMs: 30 });
  onTestFinished(() => load.stop());

  for (const node of cluster.nodes) await restartWith(cluster, node, 3);
  expect(await outputOf(cluster, ['status'])).toContain(
    "6 of 9 workers hold no shard: run 'quorate reshard --shards 3'",
  );
  await outputOf(cluster, ['reshard', '--shards', '3', '--watch', '--yes']);
  const spread = await whenView(
    cluster,
    'one replica per worker',
    ({ shards }) =>
      new Set(shards.flatMap(({ members }) => members.map(({ node, worker }) => `${node} ${worker}`))).size === 9,
  );
  expect(spread.findings.map(({ code }) => code)).not.toContain('idle_workers');

  await whenStrict(cluster);
  for (const node of cluster.nodes) await restartWith(cluster, node, 2);
  const { shards } = await whenView(cluster, 'two workers each', (view) => `${workerCounts(view)}` === '2,2,2');
  for (const { members } of shards) expect(members.map(({ node }) => node).sort()).toEqual(['n1', 'n2', 'n3']);
  await until('the files of the third workers to be deleted', SETTLE_MS, async () =>
    cluster.nodes.every(({ dataDir }) => !existsSync(join(dataDir, 'workers/3'))),
  );
  await load.progress();
  await load.stop();
  expect(load.failures).toEqual([]);
  await expectStored();
});

it('drains the extra workers after a crash of all nodes in the middle of a cut, and ends as one process', async () => {
  const cluster = await clusterForTest({ shards: 2, workers: 2 });
  const expectStored = await fill(cluster);
  const crashAll = async (): Promise<void> => {
    await Promise.all(cluster.nodes.map((node) => cluster.kill(node)));
    for (const node of cluster.nodes) setWorkers(node, 1);
    for (const node of cluster.nodes) cluster.startNode(node);
  };
  await crashAll();
  await until('a drain to begin', SETTLE_MS, async () =>
    cluster.nodes.some((node) => cluster.logOf(node).includes('is being drained')),
  );
  await crashAll();
  await until('the second workers to be gone', SETTLE_MS, async () =>
    cluster.nodes.every(({ dataDir }) => !existsSync(join(dataDir, 'workers/2'))),
  );
  await crashAll();
  expect(workerCounts(await cluster.whenHealthy())).toEqual([1, 1, 1]);
  expect(cluster.nodes.map((node) => cluster.workerPids(node).size)).toEqual([0, 0, 0]);
  await expectStored();
});

it('gives nodes of 0.7.0 workers, which start once the upgrade is finalized', { timeout: 400_000 }, async ({
  skip,
}) => {
  skip(!hasHistory(RELEASES['0.7.0']), NEEDS_HISTORY);
  const release = await buildRelease(RELEASES['0.7.0']);
  const upgraded = new Set<string>();
  const cluster = await clusterForTest({ maxWorkers: 2, launch: (id) => (upgraded.has(id) ? {} : release) });
  const expectStored = await fill(cluster);
  for (const node of cluster.nodes) {
    upgraded.add(node.id);
    await restartWith(cluster, node, 2);
    expect([...cluster.workerPids(node).keys()]).toEqual([1]);
  }
  expect(cluster.logOf(cluster.node('n1'))).toContain("the other workers start after 'quorate upgrade finalize'");
  await outputOf(cluster, ['upgrade', 'finalize']);
  await whenView(
    cluster,
    'a replica on each second worker',
    ({ shards }) => shards.flatMap(({ members }) => members.filter(({ worker }) => worker === 2)).length === 3,
  );
  await expectStored();
});
