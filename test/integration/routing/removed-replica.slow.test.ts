/**
 * A replica gets no messages once its group has removed it, but stays on its node until the controller has recorded the
 * change. No request may wait for it meanwhile.
 */
import assert from 'node:assert/strict';
import { expect, it, vi } from 'vitest';
import { LOCK_WAIT_MS, LockQueue } from '../../../src/kv/cluster/executor/lock-queue.ts';
import { lockKey } from '../../../src/kv/storage/store/index.ts';
import { replicaCounts } from '../../../src/shardctrl/planner/placement.ts';
import { mapOf } from '../../support/membership.ts';
import { serveRequest } from '../../support/sim-api.ts';
import { SimCluster, unwrap } from '../../support/sim-cluster.ts';
import { latenciesDuring } from '../../support/sim-latencies.ts';
import { TestWatch } from '../watch/test-watch.ts';

const TIMEOUT_MS = 5_000;
const KEYS = ['a', 'b', 'c', 'd'];

/** The reads that `plainRequests` lacks. The keys of `txn` are often locked. */
async function moreReads(cluster: SimCluster, node: string, prefix: string) {
  const http = async (method: string, url: string, body = '', headers = {}) => {
    const response = await serveRequest(cluster.node(node), { method, url, headers, body: Buffer.from(body) });
    assert(response.status < 300 || response.status === 404, `${method} ${url}: ${response.body}`);
    return response;
  };
  const { stream } = await TestWatch.open(cluster, node, `prefix=${prefix}watched`);
  const gets = JSON.stringify({ success: KEYS.map((key) => ({ op: 'get', key: `${prefix}read${key}` })) });
  return {
    locked: () => Promise.all(KEYS.map((key) => http('GET', `/v1/kv/${prefix}txn${key}`))),
    stale: () => http('GET', `/v1/kv?prefix=${prefix}read&consistency=stale`),
    readOnly: () => http('POST', '/v1/txn', gets),
    openWatch: async () => (await http('GET', `/v1/watch?prefix=${prefix}read`)).stream!.close(),
    async watch(n: number) {
      const key = `${prefix}watched${n}`;
      await http('PUT', `/v1/kv/${key}`);
      while (!(await stream.next())!.includes(key));
    },
  };
}

async function reshard(cluster: SimCluster, request: { shards: number; replicas?: number }): Promise<void> {
  unwrap(await cluster.settle(cluster.node('n1').admin.reshard({ ...request, dry_run: false }, TIMEOUT_MS)));
  await cluster.untilPlanEnds();
}

const CHANGES = {
  async grow(cluster: SimCluster) {
    for (const id of ['n4', 'n5', 'n6']) await cluster.join(id, ['n1']);
    const isEven = () => [...replicaCounts(mapOf(cluster)).values()].every((count) => count === 2);
    await cluster.until(() => cluster.leaderOf(0) !== null && isEven(), 'an even spread');
  },
  async drain(cluster: SimCluster) {
    await cluster.join('n4', ['n1']);
    await cluster.untilHealthy();
    // As for an HTTP listener, this keeps the drained node in the cluster.
    cluster.node('n3').service.servesClients = true;
    const options = { endpoints: ['http://n1'], timeoutMs: TIMEOUT_MS, direct: false, random: cluster.random };
    await cluster.settle(cluster.http.client(options).admin.removeNode('n3'));
    await cluster.until(() => cluster.node('n3').host.groups().length === 0, 'n3 to be empty');
  },
  resize: (cluster: SimCluster) => reshard(cluster, { shards: 4, replicas: 2 }),
  merge: (cluster: SimCluster) => reshard(cluster, { shards: 2 }),
};

it.each(Object.entries(CHANGES))('delays no request while replicas are removed: %s', async (_, change) => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 4 });
  // A follower with a slow disk nearly always has reads that wait for entries.
  cluster.machine('n3').log!.addedSyncMs = 20;
  const more = (node: string, prefix: string) => moreReads(cluster, node, prefix);
  const longestMs = await latenciesDuring(cluster, { nodes: ['n1', 'n2', 'n3'], pauseMs: 20, more }, async () => {
    await change(cluster);
    await cluster.scheduler.runFor(1_000);
  });
  // The shortest timeout that a request could run into is that of a wait for a lock.
  expect(Object.entries(longestMs).filter(([, ms]) => ms >= LOCK_WAIT_MS)).toEqual([]);
  expect(cluster.errors).toEqual([]);
});

it('ends a wait for a lock as soon as another node leads', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
  const leader = cluster.leaderOf(1)!;
  const replica = cluster.replica(leader, 1);
  const enter = vi.spyOn(LockQueue.prototype, 'enter');
  const txn = JSON.stringify({ success: [{ op: 'put', key: 'a', value: 'v' }] });
  await cluster.settle(
    serveRequest(cluster.node(leader), { method: 'POST', url: '/v1/txn', headers: {}, body: Buffer.from(txn) }),
  );
  const queue = enter.mock.contexts[0] as LockQueue;
  enter.mockRestore();
  const [proceed, giveUp] = [vi.fn(), vi.fn()];
  const request = { keys: [lockKey(Buffer.from('a'))], takesLocks: true, proceed, giveUp };
  for (const startedMs of [1, 2]) queue.enter({ ...request, startedMs }, true);
  expect(replica.transferLeader(leader === 'n1' ? 'n2' : 'n1').ok).toBe(true);
  expect(await cluster.until(() => giveUp.mock.calls.length === 1, 'the wait to end')).toBeLessThan(LOCK_WAIT_MS / 2);
  expect(proceed).toHaveBeenCalledOnce();
});
