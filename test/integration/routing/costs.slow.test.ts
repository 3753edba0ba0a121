/** Counts the work that requests cause, which unlike their speed does not depend on the machine. */
import { afterEach, describe, expect, it, vi } from 'vitest';
import type { BatchOp } from '../../../src/kv/api/index.ts';
import { Table } from '../../../src/kv/storage/store/format/key-layout.ts';
import { KvStateMachine } from '../../../src/kv/storage/store/index.ts';
import { SimEngine } from '../../support/engine/sim-engine-handle.ts';
import { put, SimCluster } from '../../support/sim-cluster.ts';
import { reshard } from '../scenarios/helpers.ts';
import { keysOf, list } from '../snapshot/helpers.ts';
import { batch } from './http-calls.ts';

const numbered = (prefix: string, count: number): string[] =>
  Array.from({ length: count }, (_, i) => `${prefix}${String(i).padStart(4, '0')}`);
const plainPut = (key: string): BatchOp => ({ op: 'put', key, value: key });
const keyedPut = (key: string): BatchOp => ({ op: 'put', key, value: key, idempotency_key: `token-${key}` });

/** Returns a cluster whose engines have everything that was applied. */
async function quietCluster(shards: number): Promise<SimCluster> {
  const cluster = await SimCluster.healthy({ nodes: 3, shards });
  await cluster.scheduler.runFor(3_000);
  return cluster;
}

/** Returns the tables of the rows that all engines read and write during `work`, and until they have written its rows. */
async function rowsUsed(cluster: SimCluster, work: () => Promise<unknown>) {
  const { prototype } = SimEngine;
  const [get, getMany, write] = [
    vi.spyOn(prototype, 'get'),
    vi.spyOn(prototype, 'getMany'),
    vi.spyOn(prototype, 'write'),
  ];
  await work();
  await cluster.scheduler.runFor(1_500);
  const read = [...get.mock.calls.map(([key]) => key), ...getMany.mock.calls.flatMap(([keys]) => keys)];
  const written = write.mock.calls.flatMap(([ops]) => ops.map(({ key }) => key[0]!));
  for (const spy of [get, getMany, write]) spy.mockRestore();
  return { lookups: read.filter((key) => key[0] === Table.Idempotency).length, written };
}

afterEach(() => vi.restoreAllMocks());

describe('the first attempt of a write with an idempotency key', () => {
  const count = 300;
  const replicas = 3;
  const ways = {
    alone: (cluster: SimCluster, keys: string[]) =>
      cluster.settle(
        Promise.all(keys.map((key) => cluster.send('n1', put(key, 'v', { idempotencyKey: `token-${key}` })))),
      ),
    'in a batch': (cluster: SimCluster, keys: string[]) => batch(cluster, 'n1', keys.map(keyedPut)),
  };

  it.each(Object.entries(ways))('is hardly ever looked up, and writes one extra row (%s)', async (_, write) => {
    const cluster = await quietCluster(2);
    await batch(cluster, 'n1', numbered('earlier', 1_000).map(keyedPut));
    await cluster.scheduler.runFor(1_500);
    const { lookups, written } = await rowsUsed(cluster, () => write(cluster, numbered('k', count)));
    expect(lookups).toBeLessThan(0.02 * count * replicas);
    const { filtered, missing, found } = cluster.node('n1').idempotencyChecks;
    expect([filtered + missing, found, missing < 0.02 * filtered]).toEqual([1_000 + count, 0, true]);
    const ofPlainWrite: number[] = [Table.Record, Table.SlotIndex];
    const perEngineBatch: number[] = [0, Table.Meta, Table.TotalsJournal, Table.History];
    const extra = written.filter((table) => !ofPlainWrite.includes(table) && !perEngineBatch.includes(table));
    expect(extra).toEqual(Array(count * replicas).fill(Table.Idempotency));
  });

  const changes = {
    async 'a restart'(cluster: SimCluster) {
      for (const id of cluster.machines.keys()) cluster.kill(id);
      for (const id of cluster.machines.keys()) await cluster.start(id);
    },
    'a split': (cluster: SimCluster) => reshard(cluster, 4),
    'a merge': (cluster: SimCluster) => reshard(cluster, 1),
  };

  it.each(Object.entries(changes))('stays so after %s, and retries are still recognized', async (_, change) => {
    const cluster = await quietCluster(2);
    const earlier = numbered('earlier', count).map(keyedPut);
    const revisions = (await batch(cluster, 'n1', earlier)).map(({ revision }) => revision);
    await cluster.scheduler.runFor(1_500);
    await change(cluster);
    await cluster.untilHealthy();
    await cluster.scheduler.runFor(1_500);
    const { lookups } = await rowsUsed(cluster, () => batch(cluster, 'n1', numbered('k', count).map(keyedPut)));
    expect(lookups).toBeLessThan(0.02 * count * replicas);
    expect((await batch(cluster, 'n2', earlier)).map(({ revision }) => revision)).toEqual(revisions);
    expect(cluster.errors).toEqual([]);
  });
});

describe('a batch', () => {
  const lastIndexes = (cluster: SimCluster): number[] =>
    [1, 2, 3].map((shard) => cluster.replica(cluster.leaderOf(shard)!, shard).lastIndex);

  it.each(['n1', 'n2', 'n3'])('of 100 distinct keys through %s appends one entry per shard', async (node) => {
    const cluster = await quietCluster(3);
    const before = lastIndexes(cluster);
    const ops = numbered('k', 100).map(
      (key, i): BatchOp => [plainPut(key), keyedPut(key), { op: 'incr', key, ttl: '1h' } as const][i % 3]!,
    );
    const results = await batch(cluster, node, ops);
    expect(results.map(({ key, status }) => [key, status])).toEqual(
      ops.map(({ key, op }) => [key, op === 'put' ? 201 : 200]),
    );
    expect(lastIndexes(cluster)).toEqual(before.map((index) => index + 1));
  });

  it.each([0, 100])('completes writes over large stored values among %i small ones', async (smallKeys) => {
    const cluster = await quietCluster(1);
    const keys = numbered('{tag}', 12);
    for (const key of keys) await cluster.put('n1', key, 'x'.repeat(1024 * 1024));
    if (smallKeys > 0) await batch(cluster, 'n1', numbered('{tag}small', smallKeys).map(plainPut));
    const screen = vi.spyOn(KvStateMachine.prototype, 'screen');
    const deletes = keys.map((key): BatchOp => ({ op: 'delete', key }));
    expect((await batch(cluster, 'n2', deletes)).map(({ deleted }) => deleted)).toEqual(keys.map(() => true));
    expect(cluster.shard(1).servedTotals().keys).toBe(smallKeys);
    const weights = screen.mock.calls.map(([data]) => cluster.shard(1).weigh(data));
    expect(weights.filter((writes) => writes > 1)).toEqual([12, 4]);
  });
});

describe('a list', () => {
  it.each(['', 'reverse=true', 'atomic=false', 'consistency=stale'])('forces no engine write (%s)', async (query) => {
    const cluster = await quietCluster(2);
    const keys = numbered('k', 20);
    await batch(cluster, 'n1', ['k0003', 'k0003-old'].map(plainPut));
    await cluster.scheduler.runFor(1_500);
    const write = vi.spyOn(SimEngine.prototype, 'write');
    await batch(cluster, 'n1', [...keys.map(plainPut), { op: 'delete', key: 'k0003-old' }]);
    await cluster.scheduler.runFor(200);
    const listed = keysOf(await cluster.settle(list(cluster, `prefix=k&${query}`)));
    expect(listed).toEqual(query === 'reverse=true' ? keys.toReversed() : keys);
    expect(write).not.toHaveBeenCalled();
  });

  it('reads little more than its page from the shards together', async () => {
    const cluster = await quietCluster(4);
    await batch(cluster, 'n1', numbered('k', 1_000).map(plainPut));
    await cluster.scheduler.runFor(200);
    const read = vi.spyOn(KvStateMachine.prototype, 'listPage');
    expect(keysOf(await cluster.settle(list(cluster, 'limit=200')))).toEqual(numbered('k', 200));
    expect(read.mock.calls.reduce((sum, [{ limit }]) => sum + limit, 0)).toBeLessThan(1.5 * 200);
  });

  it.each(['', 'reverse=true'])('fills its page although one shard has all the keys (%s)', async (query) => {
    const cluster = await quietCluster(4);
    const keys = numbered('{tag}', 300);
    await batch(cluster, 'n1', keys.map(plainPut));
    const listed = keysOf(await cluster.settle(list(cluster, `limit=200&${query}`)));
    expect(listed).toEqual((query === '' ? keys : keys.toReversed()).slice(0, 200));
  });

  it('lets other work run between many pages that are cached', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1, raft: { rowCacheBytes: 1_000_000 } });
    await batch(cluster, 'n1', numbered('k', 500).map(plainPut));
    const query = 'limit=500&consistency=stale';
    await cluster.settle(list(cluster, query));
    const { listPage } = KvStateMachine.prototype;
    const pagesByTurn = [0];
    vi.spyOn(KvStateMachine.prototype, 'listPage').mockImplementation(function (this: KvStateMachine, request) {
      if (pagesByTurn[0]!++ === 0) cluster.machine('n1').clock!.soon(() => pagesByTurn.unshift(0));
      return listPage.call(this, request);
    });
    const { kv } = cluster.node('n1');
    const request = { kind: 'list', start: Buffer.alloc(0), end: null, limit: 500, keysOnly: false } as const;
    const context = { timeoutMs: 8_000, noForward: false, requestId: 'test' };
    const read = () => kv.list({ ...request, consistency: 'stale', maxStalenessMs: null }, context);
    await cluster.settle(Promise.all(Array.from({ length: 60 }, read)));
    expect(pagesByTurn.reduce((sum, pages) => sum + pages)).toBe(60);
    expect(Math.max(...pagesByTurn)).toBeLessThan(12);
  });

  it('opens no engine snapshot for a range that it has read before', async () => {
    const cluster = await quietCluster(2);
    await batch(cluster, 'n1', numbered('k', 20).map(plainPut));
    await cluster.settle(list(cluster, 'prefix=k'));
    await batch(cluster, 'n1', [plainPut('k0020'), { op: 'delete', key: 'k0000' }]);
    const snapshot = vi.spyOn(SimEngine.prototype, 'snapshot');
    expect(keysOf(await cluster.settle(list(cluster, 'prefix=k')))).toEqual(numbered('k', 21).slice(1));
    expect(snapshot).not.toHaveBeenCalled();
  });
});
