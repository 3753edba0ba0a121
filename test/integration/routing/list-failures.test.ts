/** Lists on replicas that fail. */
import { describe, expect, it, vi } from 'vitest';
import { slotOfKey } from '../../../src/shardctrl/index.ts';
import { put } from '../../support/sim-cluster.ts';
import { SimCluster } from '../scenarios/helpers.ts';

function listAll(cluster: SimCluster, id: string, isCancelled = () => false, atomic = true) {
  const range = { kind: 'list', start: Buffer.alloc(0), end: null, limit: 10, keysOnly: true, atomic } as const;
  const context = { timeoutMs: 8_000, noForward: false, requestId: 'test', isCancelled };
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
  const isCancelled = () => true;
  const startMs = cluster.scheduler.nowMs;
  expect(await listAll(cluster, 'n1', isCancelled)).toMatchObject({ kind: 'failed' });
  const filter = { kind: 'prefix', bytes: Buffer.alloc(0) } as const;
  const context = { timeoutMs: 60_000, noForward: false, requestId: 'test', isCancelled };
  const watch = cluster.node('n1').kv.watch({ filter, initial: false, cursor: null, encode: () => '' }, context);
  expect(await cluster.settle(watch)).toMatchObject({ ok: false });
  expect(cluster.scheduler.nowMs - startMs).toBeLessThan(5_000);
});

describe('a key whose TTL is renewed in time', () => {
  const renew = put('k', 'v', { ttlMs: 2_000 });

  it('is listed although another shard responds after its first expiry', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
    const { scheduler } = cluster;
    const other = 3 - cluster.node('n1').maps.ownerOf(slotOfKey(Buffer.from('k')));
    const resumed = new Promise<void>((resolve) => scheduler.after(5_000, resolve));
    for (const { host } of cluster.nodes) vi.spyOn(host.get(other)!, 'settled').mockReturnValue(resumed);
    await cluster.execute('n1', renew);
    for (let atMs = 1_000; atMs < 8_000; atMs += 1_000) scheduler.after(atMs, () => void cluster.send('n2', renew));
    const page = await listAll(cluster, 'n1', undefined, false);
    expect(page).toMatchObject({ items: [{ expiresInMs: expect.closeTo(2_000, -3) }] });
  });

  it('is listed while the renewal waits to commit, unlike one that is not renewed', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
    await cluster.execute('n1', renew);
    await cluster.put('n1', 'abandoned', 'v', { ttlMs: 2_000 });
    cluster.replica(cluster.leaderOf(1)!, 1).pauseProposals('test', 5_000);
    const renewed = cluster.send(cluster.leaderOf(1)!, put('k', 'v', { ttlMs: 60_000 }));
    await cluster.scheduler.runFor(3_500);
    for (const id of cluster.machines.keys()) {
      expect(await listAll(cluster, id)).toMatchObject({ items: [{ key: Buffer.from('k') }] });
    }
    expect(await cluster.settle(renewed)).toMatchObject({ kind: 'stored', version: 2 });
  });
});
