/** Lists across the shards of a simulated cluster. */
import { describe, expect, it, vi } from 'vitest';
import type { ListOutcome, ListRangeRequest } from '../../../src/kv/node/index.ts';
import { KvStateMachine, type ListPage } from '../../../src/kv/storage/store/index.ts';
import { listRequest, put, SimCluster, slowDown, unwrap } from '../../support/sim-cluster.ts';
import { dropMessages } from '../../support/transport/raft-frames.ts';

const MIB = 1024 * 1024;
const PAGE_BYTES = 4 * MIB;

function list(cluster: SimCluster, id: string, query: ListRangeRequest, timeoutMs = 8_000): Promise<ListOutcome> {
  return cluster.settle(cluster.node(id).kv.list(query, { timeoutMs, noForward: false, requestId: 'test' }));
}

async function page(cluster: SimCluster, id: string, query: ListRangeRequest) {
  const outcome = await list(cluster, id, query);
  if (outcome.kind === 'failed') throw new Error(JSON.stringify(outcome.error));
  return outcome;
}

describe('a list', () => {
  it('limits pages to 4 MiB and reads little more from the shards', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 4 });
    const value = 'x'.repeat(512 * 1024);
    const keys = Array.from({ length: 24 }, (_, i) => `big-${String(i).padStart(2, '0')}`);
    for (const key of keys) await cluster.put('n1', key, value);
    const read = vi.spyOn(KvStateMachine.prototype, 'listPage');
    const listed: string[] = [];
    let pages = 0;
    for (let start: Buffer | null = Buffer.alloc(0); start !== null; pages++) {
      const { items, next }: Awaited<ReturnType<typeof page>> = await page(cluster, 'n4', listRequest({ start }));
      const bytes = items.reduce((sum, item) => sum + item.value.length, 0);
      expect(bytes).toBeLessThanOrEqual(PAGE_BYTES);
      expect(items.length).toBeGreaterThan(0);
      listed.push(...items.map(({ key }) => String(key)));
      start = next;
    }
    expect(listed).toEqual(keys);
    expect(pages).toBeLessThanOrEqual(8);
    for (const { value: query } of read.mock.results) {
      const { items }: ListPage = await query;
      const bytes = items.reduce((sum, item) => sum + item.value.length, 0);
      expect(bytes).toBeLessThanOrEqual((2 * PAGE_BYTES) / 4 + value.length);
    }
    read.mockRestore();
  });

  it('reads only a share of the page from each of many shards', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 64 });
    const keys = Array.from({ length: 1_200 }, (_, i) => `key-${String(i).padStart(4, '0')}`);
    await cluster.settle(Promise.all(keys.map((key) => cluster.send('n1', put(key, 'v')))));
    // A list reads the local replicas first, and repeats the read of any that lagged.
    await cluster.untilApplied();
    const read = vi.spyOn(KvStateMachine.prototype, 'listPage');
    const { items } = await page(cluster, 'n1', listRequest());
    expect(items.map(({ key }) => String(key))).toEqual(keys.slice(0, 1_000));
    const query = read.mock.calls.map(([{ limit, maxBytes }]) => ({ limit, maxBytes }));
    read.mockRestore();
    expect(query).toHaveLength(64);
    expect(query.reduce((sum, { limit }) => sum + limit, 0)).toBeLessThanOrEqual(17 * 1_000);
    expect(query.reduce((sum, { maxBytes }) => sum + maxBytes, 0)).toBeLessThanOrEqual(2 * PAGE_BYTES);
    // A hash tag puts all keys in one shard: it is read again for more.
    const tagged = Array.from({ length: 300 }, (_, i) => `{tag}-${String(i).padStart(4, '0')}`);
    await cluster.settle(Promise.all(tagged.map((key) => cluster.send('n1', put(key, 'v')))));
    const listed: string[] = [];
    for (let start: Buffer | null = Buffer.from('{'); start !== null;) {
      const more: Awaited<ReturnType<typeof page>> = await page(cluster, 'n1', listRequest({ start }));
      listed.push(...more.items.map(({ key }) => String(key)));
      start = more.next;
    }
    expect(listed).toEqual(tagged);
  });

  it.each(['auto', 'copy'] as const)(
    'includes installed slots without a controller quorum (%s)',
    { tags: 'slow' },
    async (method) => {
      const cluster = await SimCluster.healthy({ nodes: 4, shards: 2, seed: 3 });
      const keys = Array.from({ length: 200 }, (_, i) => `key-${i}`);
      for (const key of keys) await cluster.put('n1', key, 'v');
      cluster.network.setFaults({ delayMinMs: 5, delayMaxMs: 6 });
      unwrap(
        await cluster.settle(
          cluster.node('n1').admin.reshard({ shards: 3, method, dry_run: false, max_pause_ms: 5_000 }, 5_000),
        ),
      );
      const installed = (): boolean => cluster.leaderOf(3) !== null && cluster.shard(3).servedSlots().length > 0;
      await cluster.until(installed, 'the first batch to be installed');
      cluster.network.filterRaft((frame) => dropMessages(frame, 0, () => true));
      cluster.network.setFaults({ delayMinMs: 0.1, delayMaxMs: 1 });
      await cluster.scheduler.runFor(5_000);
      expect(cluster.nodes.map(({ maps }) => maps.shard(3)!.slots)).toEqual([[], [], [], []]);
      for (const id of ['n1', 'n4']) expect((await page(cluster, id, listRequest())).items).toHaveLength(keys.length);
    },
  );

  it('omits values if only keys are requested', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
    for (let i = 0; i < 12; i++) await cluster.put('n1', `k${i}`, 'x'.repeat(MIB - 1));
    const { items, next } = await page(cluster, 'n2', listRequest({ keysOnly: true }));
    expect([items.length, next]).toEqual([12, null]);
    expect(items.every((item) => item.value.length === 0)).toBe(true);
  });

  it('includes start, excludes end and resumes at the next key', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
    for (const key of ['a', 'b', 'c', 'd', 'e']) await cluster.put('n1', key, key);
    const query = listRequest({ start: Buffer.from('b'), end: Buffer.from('e'), limit: 2 });
    const first = await page(cluster, 'n3', query);
    expect([first.items.map(({ key }) => String(key)), String(first.next)]).toEqual([['b', 'c'], 'd']);
    const second = await page(cluster, 'n1', { ...query, start: first.next! });
    expect([second.items.map(({ key }) => String(key)), second.next]).toEqual([['d'], null]);
  });

  it('falls back to the leader if no replica is fresh enough', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
    await cluster.put('n1', 'k', 'v');
    const query = listRequest({ consistency: 'stale', maxStalenessMs: 1 });
    for (const id of cluster.machines.keys()) expect((await page(cluster, id, query)).items).toHaveLength(1);
  });

  it('fails over to another replica, and names the shard if none responds', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
    await cluster.put('n1', 'k', 'v');
    const follower = ['n1', 'n2', 'n3'].find((id) => id !== cluster.leaderOf(1))!;
    cluster.kill(cluster.leaderOf(1)!);
    expect((await page(cluster, follower, listRequest())).items).toHaveLength(1);
    for (const id of cluster.machines.keys())
      if (id !== follower && cluster.machine(id).node !== null) cluster.kill(id);
    await cluster.scheduler.runFor(3_000);
    expect(await list(cluster, follower, listRequest())).toMatchObject({
      kind: 'failed',
      error: { code: 'no_leader', shard: 's1' },
    });
  });

  it('names all leaderless shards in its error', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 3 });
    for (const id of ['n2', 'n3']) cluster.kill(id);
    await cluster.scheduler.runFor(10_000);
    expect(await list(cluster, 'n1', listRequest())).toMatchObject({
      kind: 'failed',
      error: {
        code: 'no_leader',
        detail: expect.stringMatching(/^no leader for s1, s2, s3 for \d+s \(n2 is down, n3 is down\)$/),
        reason: 'shard_lost',
        shard: 's1',
      },
    });
  });

  it('fails with unavailable, then with no_leader once the leader hint expires', { tags: 'slow' }, async () => {
    const cluster = await SimCluster.healthy({ nodes: 4, shards: 1 });
    const outside = [...cluster.machines.keys()].find((id) => cluster.node(id).host.get(1) === undefined)!;
    // Forwarding a write caches the leader.
    await cluster.put(outside, 'k', 'v');
    for (const id of cluster.machines.keys()) if (id !== outside) cluster.kill(id);
    expect(await list(cluster, outside, listRequest(), 2_000)).toMatchObject({
      kind: 'failed',
      error: { code: 'unavailable', detail: 's1 did not respond within 2000 ms', shard: 's1' },
    });
    expect(await list(cluster, outside, listRequest())).toMatchObject({
      kind: 'failed',
      error: { code: 'no_leader', detail: 'no leader for s1', shard: 's1' },
    });
  });
});

it('completes many lists on time under overload', { tags: 'slow' }, async () => {
  const cluster = new SimCluster({ nodes: 3, shards: 1 });
  let readMs = 0;
  for (const machine of cluster.machines.values()) {
    // Serve reads sequentially, like a single disk.
    let freeMs = 0;
    slowDown(machine, (operation, nowMs) => {
      if (operation !== 'read') return 0.1;
      freeMs = Math.max(freeMs, nowMs) + readMs;
      return freeMs - nowMs;
    });
    await cluster.start(machine.id);
  }
  await cluster.untilHealthy();
  for (let i = 0; i < 30; i++) await cluster.execute('n1', put(`k${i}`, 'x'.repeat(128 * 1024)));
  readMs = 30;
  const query = listRequest({ limit: 100 });
  const context = { timeoutMs: 8_000, noForward: false, requestId: 'test' };
  const { kv } = cluster.node('n1');
  const beganMs = cluster.scheduler.nowMs;
  await cluster.settle(kv.list(query, context));
  const aloneMs = cluster.scheduler.nowMs - beganMs;
  const listed = await cluster.settle(Promise.all(Array.from({ length: 100 }, () => kv.list(query, context))));
  const answered = listed.filter(({ kind }) => kind === 'page').length;
  // At least half of one node's capacity.
  expect([aloneMs, answered]).toEqual([aloneMs, expect.toSatisfy((n: number) => n >= 8_000 / aloneMs / 2)]);
});

it('extends the attempt timeout of a list on slow disks', { tags: 'slow' }, async () => {
  const cluster = new SimCluster({ nodes: 3, shards: 1 });
  let readMs = 0.1;
  for (const machine of cluster.machines.values()) {
    slowDown(machine, (operation) => (operation === 'read' ? readMs : 0.1));
    await cluster.start(machine.id);
  }
  await cluster.untilHealthy();
  await cluster.execute('n1', put('k', 'v'));
  readMs = 3_000;
  const query = listRequest({ limit: 10 });
  const context = { timeoutMs: 60_000, noForward: false, requestId: 'test' };
  const listed = await cluster.settle(cluster.node('n1').kv.list(query, context), 100_000);
  expect(listed).toMatchObject({ kind: 'page', items: [{ value: Buffer.from('v') }] });
});

it('backs off while every replica fails with an exception', { tags: 'slow' }, async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
  const read = vi.spyOn(KvStateMachine.prototype, 'listPage').mockRejectedValue(new TypeError('boom'));
  const outcome = await list(cluster, 'n1', listRequest(), 2_000);
  const attempts = read.mock.calls.length;
  read.mockRestore();
  expect(outcome).toMatchObject({ kind: 'failed', error: { code: 'unavailable' } });
  expect(attempts).toBeLessThanOrEqual(8);
});
