/** An operator upgrades a cluster whose feature level is that of the release before the previous one. */
import { expect, it } from 'vitest';
import { rawRequest } from '../../../src/kv/chaos/support/raw-http.ts';
import { NEWEST_LEVEL } from '../../../src/shardctrl/index.ts';
import { keyOfShard } from '../support/keys.ts';
import { type LocalNode, until } from '../support/local-cluster.ts';
import { clusterForTest, outputOf } from '../support/test-cluster.ts';
import { buildRelease, hasHistory, NEEDS_HISTORY, RELEASES } from './previous-release.ts';
import { TIMEOUT_MS } from './procedure.ts';
import { WAIT_MS } from './traffic.ts';

const ADVICE = 'first upgrade every node to 0.7.0, or stop all nodes';

it('tells the nodes of 0.6.0 what to do, and upgrades once all have stopped', { timeout: TIMEOUT_MS }, async ({
  skip,
}) => {
  skip(!hasHistory(RELEASES['0.6.0']), NEEDS_HISTORY);
  const old = await buildRelease(RELEASES['0.6.0']);
  let build = old;
  const cluster = await clusterForTest({ launch: () => build });
  const client = cluster.connect({ timeoutMs: WAIT_MS });
  const n1 = cluster.node('n1');
  async function restart(nodes: readonly LocalNode[], next: typeof old): Promise<void> {
    await Promise.all(nodes.map((node) => cluster.kill(node, 'SIGTERM')));
    build = next;
    for (const node of nodes) cluster.startNode(node);
  }
  await client.incr('count');

  await restart([n1], {});
  for (const node of cluster.nodes)
    await until(`the advice on ${node.id}`, WAIT_MS, async () => cluster.logOf(node).includes(ADVICE));
  const { status, body } = await rawRequest(n1.http, '/readyz?verbose');
  expect([status, String(body)]).toEqual([503, expect.stringContaining(ADVICE)]);
  await client.incr('count');

  await restart([n1], old);
  await cluster.whenHealthy();
  await restart(cluster.nodes, {});
  await until('a healthy status', WAIT_MS, () => outputOf(cluster, ['status', '--strict']));
  expect(await outputOf(cluster, ['upgrade', 'status'])).toContain(`active level ${NEWEST_LEVEL - 1}`);
  expect(await outputOf(cluster, ['upgrade', 'finalize'])).toContain(`active level ${NEWEST_LEVEL}`);
  expect((await client.incr('count')).value).toBe(3n);
  await outputOf(cluster, ['verify', '--watch']);
});

it('upgrades nodes of 0.7.0 in turn whose own upgrade was never finalized', { timeout: TIMEOUT_MS }, async ({
  skip,
}) => {
  skip(!hasHistory(RELEASES['0.6.0']), NEEDS_HISTORY);
  let build = await buildRelease(RELEASES['0.6.0']);
  const cluster = await clusterForTest({ shards: 3, launch: () => build });
  await Promise.all(cluster.nodes.map((node) => cluster.kill(node, 'SIGTERM')));
  build = await buildRelease(RELEASES['0.7.0']);
  for (const node of cluster.nodes) cluster.startNode(node);
  await cluster.whenHealthy();
  const client = cluster.connect({ timeoutMs: WAIT_MS });
  expect((await client.admin.upgradeStatus()).level).toBe(RELEASES['0.6.0'].level);

  const keys = await Promise.all(['s1', 's2'].map((shard) => keyOfShard(cluster, shard, 'count')));
  let [commits, isDone] = [0, false];
  async function write(): Promise<void> {
    for (; !isDone; commits++) await client.txn().incr(keys[0]!).incr(keys[1]!).commit();
  }
  async function upgrade(): Promise<void> {
    build = {};
    for (const node of cluster.nodes) {
      await cluster.kill(node, 'SIGTERM');
      cluster.startNode(node);
      await cluster.whenReady(node);
      expect((await client.admin.upgradeStatus()).level).toBe(RELEASES['0.7.0'].level);
    }
  }
  await Promise.all([write(), upgrade().finally(() => (isDone = true))]);
  for (const key of keys) expect(String((await client.get(key))?.value)).toBe(String(commits));
  await outputOf(cluster, ['verify', '--watch']);
});
