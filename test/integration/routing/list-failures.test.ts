/** Lists on replicas that fail. */
import { expect, it, vi } from 'vitest';
import { SimCluster } from '../scenarios/helpers.js';

function listAll(cluster: SimCluster, id: string, connection = { destroyed: false }) {
  const range = { kind: 'list', start: Buffer.alloc(0), end: null, limit: 10, keysOnly: true } as const;
  const context = { timeoutMs: 8_000, noForward: false, requestId: 'test', connection };
  return cluster.settle(
    cluster.node(id).kv.list({ ...range, consistency: 'linearizable', maxStalenessMs: null }, context),
  );
}

it('does not miss the buffered writes of a replica that is damaged during the list', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
  const leader = cluster.leaderOf(1)!;
  const replica = cluster.replica(leader, 1);
  await cluster.put(leader, 'written', 'v');
  await cluster.settle(replica.settled());
  await cluster.put(leader, 'buffered', 'v');
  vi.spyOn(replica, 'settled').mockImplementationOnce(() => {
    replica.reportReadError(new Error('another read found a corrupt row'));
    return replica.settled();
  });
  const outcome = await listAll(cluster, leader);
  expect(outcome.kind === 'page' && outcome.items.map(({ key }) => `${key}`)).toEqual(['buffered', 'written']);
});

it('does not steer the throttle by a list that waited for an unavailable shard', { tags: 'slow' }, async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
  const record = vi.spyOn(cluster.node('n1').rateController, 'recordRequest');
  await listAll(cluster, 'n1');
  cluster.isolate('n1');
  expect(await listAll(cluster, 'n1')).toMatchObject({ kind: 'failed' });
  expect(record).toHaveBeenCalledOnce();
});

it('stops retrying a list or the start of a watch once the client has gone', { tags: 'slow' }, async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
  cluster.isolate('n1');
  await cluster.scheduler.runFor(10_000);
  const connection = { destroyed: true };
  const startMs = cluster.scheduler.nowMs;
  expect(await listAll(cluster, 'n1', connection)).toMatchObject({ kind: 'failed' });
  const filter = { kind: 'prefix', bytes: Buffer.alloc(0) } as const;
  const context = { timeoutMs: 60_000, noForward: false, requestId: 'test', connection };
  const watch = cluster.node('n1').kv.watch({ filter, initial: false, cursor: null, encode: () => '' }, context);
  expect(await cluster.settle(watch)).toMatchObject({ ok: false });
  expect(cluster.scheduler.nowMs - startMs).toBeLessThan(5_000);
});
