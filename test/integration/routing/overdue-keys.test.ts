/** A key with a TTL is gone within a second of its time, although its removal has to be committed and cannot be. */
import { expect, it } from 'vitest';
import { get, put, SimCluster } from '../../support/sim-cluster.js';

it('neither reads nor lists an expired key whose deletion cannot commit', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1, seed: 36 });
  expect((await cluster.put('n1', 'session', 'secret', { ttlMs: 5_000 })).kind).toBe('stored');
  expect((await cluster.put('n1', 'other', 'v')).kind).toBe('stored');
  for (const { disk } of cluster.machines.values()) disk.limitTo(disk.usedBytes());
  const leader = cluster.leaderOf(1)!;
  while (!cluster.machine(leader).log!.full) {
    void cluster.send(leader, put('other', 'x'.repeat(10_000)), { timeoutMs: 100 });
    await cluster.scheduler.runFor(50);
  }
  await cluster.scheduler.runFor(60_000);
  for (const id of ['n1', 'n2', 'n3']) {
    const error = { code: 'unavailable', detail: expect.stringContaining('key expired, but') };
    expect(await cluster.execute(id, get('session'))).toMatchObject({ kind: 'failed', error });
    expect(await cluster.execute(id, get('other'))).toMatchObject({ kind: 'found' });
    const range = { kind: 'list', start: Buffer.alloc(0), end: null, limit: 10, keysOnly: true } as const;
    const context = { timeoutMs: 5_000, noForward: false, requestId: 'test' };
    const list = await cluster.settle(
      cluster.node(id).kv.list({ ...range, consistency: 'linearizable', maxStalenessMs: null }, context),
    );
    expect(list.kind === 'page' ? list.items.map(({ key }) => String(key)) : list).toEqual(['other']);
  }
});
