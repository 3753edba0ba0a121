/** Forces writes, locks, moves and expiry between the steps of a snapshot read. */
import { describe, expect, it, vi } from 'vitest';
import { Finisher } from '../../../src/kv/data/txn/finisher.ts';
import type { KvStateMachine } from '../../../src/kv/storage/store/index.ts';
import { put, SimCluster } from '../../support/sim-cluster.ts';
import { keyOn, readAll, run, send, startMove, transfer } from '../txn/helpers.ts';
import { beforeConfirm, betweenShards, keysOf, list, reachEngines, request, sleep } from './helpers.ts';

/** Returns a cluster of two shards and a key of each, with `a` before `b`. */
async function setUp() {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
  // Followers are read only once they know their slots.
  await cluster.scheduler.runFor(300);
  const read = (query = '') => cluster.settle(list(cluster, `prefix=k/&${query}`));
  return { cluster, read, a: keyOn(cluster, 1, 'k/a'), b: keyOn(cluster, 2, 'k/b'), ...cluster.node('n1').snapshots };
}

/** Writes keys, and lets all replicas apply them. */
async function store(cluster: SimCluster, keys: readonly string[], ttlMs = 0): Promise<void> {
  for (const key of keys) await cluster.put('n1', key, '1', { ttlMs });
  await cluster.scheduler.runFor(300);
}

/** Keeps the participants of committed transactions locked, until recovery resolves them. */
const dropFinishes = () => vi.spyOn(Finisher.prototype, 'commit').mockReturnValueOnce(false);

describe.each(['', 'reverse=true'])('a page (%s)', (query) => {
  const renames = {
    'a transaction': (cluster: SimCluster, from: string, to: string) =>
      send(cluster, {
        success: [
          { op: 'put', key: to, value: '1' },
          { op: 'delete', key: from },
        ],
      }),
    'a put and then a delete': async (cluster: SimCluster, from: string, to: string) => {
      await cluster.send('n2', put(to, '1'));
      await request(cluster, 'DELETE', `/v1/kv/${from}`);
    },
  };

  describe.each(Object.entries(renames))('during a rename by %s', (_, rename) => {
    it.each([
      ['is not empty', 1, 0],
      ['does not have both names', 2, 2],
    ])('%s', { tags: 'slow' }, async (_, first, keysIfNotAtomic) => {
      for (const atomic of [true, false]) {
        const { cluster, read, a, b } = await setUp();
        await store(cluster, [b]);
        const restore = betweenShards(cluster, first, () => rename(cluster, b, a));
        const keys = keysOf(await read(`${query}&atomic=${atomic}`));
        restore();
        if (atomic) expect(keys).toEqual([a]);
        else expect(keys).toHaveLength(keysIfNotAtomic);
      }
    });
  });

  it('confirms a range that it found empty', async () => {
    const { cluster, read, a } = await setUp();
    beforeConfirm(() => cluster.send('n2', put(a, '1')));
    expect(keysOf(await read(query))).toEqual([a]);
  });

  it('confirms the keys up to its cursor, and no others', { tags: 'slow' }, async () => {
    const { cluster, read, conflicts } = await setUp();
    await store(cluster, ['k/1', 'k/3', 'k/5', 'k/7']);
    const [first, gap, beyond] = query === '' ? ['k/1', 'k/2', 'k/3'] : ['k/7', 'k/6', 'k/5'];
    const written = [beyond, gap];
    beforeConfirm(() => cluster.send('n2', put(written.shift()!, '2')), 2);
    expect([keysOf(await read(`${query}&limit=1`)), conflicts.written]).toEqual([[first], 0]);
    const { cursor } = await read(`${query}&limit=1`);
    expect([keysOf(await read(`${query}&limit=1&cursor=${cursor}`)), conflicts.written]).toEqual([[gap], 1]);
  });
});

describe('a transaction that has committed but is not written everywhere', () => {
  it('is not shown in part by a page', { tags: 'slow' }, async () => {
    const { cluster, read, a, b, conflicts } = await setUp();
    dropFinishes();
    betweenShards(cluster, 2, () => send(cluster, transfer(a, b)));
    for (const { transactions } of cluster.nodes) vi.spyOn(transactions.recovery, 'isDue').mockReturnValue(false);
    cluster.scheduler.after(600, () => {
      for (const { transactions } of cluster.nodes) vi.mocked(transactions.recovery.isDue).mockRestore();
    });
    expect((await read()).items.map(({ value }) => value)).toEqual(['-1', '1']);
    expect(conflicts.locked).toBeGreaterThan(0);
  });

  it('is not missed by the page of one shard that shows a later write', { tags: 'slow' }, async () => {
    const { cluster, a } = await setUp();
    const tag = `{${keyOn(cluster, 2, 'tag')}}`;
    for (const { transactions } of cluster.nodes) vi.spyOn(transactions.recovery, 'isDue').mockReturnValue(false);
    dropFinishes();
    const machine = cluster.replica('n1', 2).machine as KvStateMachine;
    // The page waits for its turn after the replica has been marked.
    vi.spyOn(machine, 'listPage').mockImplementationOnce(async (page) => {
      await send(cluster, transfer(a, `${tag}first`));
      await cluster.send('n2', put(`${tag}second`, '1'));
      await reachEngines(cluster);
      cluster.scheduler.after(100, () => {
        for (const { transactions } of cluster.nodes) vi.mocked(transactions.recovery.isDue).mockRestore();
      });
      return machine.listPage(page);
    });
    expect(keysOf(await cluster.settle(list(cluster, `prefix=${tag}`)))).toEqual([`${tag}first`, `${tag}second`]);
  });
});

it('repeats a read-only transaction whose key was written meanwhile, but not for another key', async () => {
  const { cluster, a, b, conflicts } = await setUp();
  const written = ['other', a];
  beforeConfirm(() => cluster.send('n2', put(written.shift()!, '1')), 2);
  expect((await run(cluster, readAll([a, b]))).results.map(({ status }) => status)).toEqual([404, 404]);
  expect((await run(cluster, readAll([a, b]))).results.map(({ status }) => status)).toEqual([200, 404]);
  expect(conflicts.written).toBe(1);
});

describe.each(['list', 'txn'] as const)('a %s', (kind) => {
  async function valuesOf(cluster: SimCluster, keys: readonly string[]): Promise<(string | undefined)[]> {
    if (kind === 'txn') return (await run(cluster, readAll(keys))).results.map(({ value }) => value);
    const { items } = await cluster.settle(list(cluster, 'prefix=k/'));
    return keys.map((key) => items.find((item) => item.key === key)?.value);
  }

  it('sees a write to a slot that has moved since it was read', { tags: 'slow' }, async () => {
    const { cluster, a, b, conflicts } = await setUp();
    await store(cluster, [a, b]);
    await startMove(cluster, a, 2);
    beforeConfirm(async () => {
      while (cluster.node('n2').kv.shardOf(Buffer.from(a)) === 1) await sleep(cluster, 10);
      await cluster.send('n2', put(a, '2'));
    });
    expect(await valuesOf(cluster, [a, b])).toEqual(['2', '1']);
    expect(conflicts.moved).toBe(1);
  });

  it('is repeated if the replica has forgotten its changes', async () => {
    const { cluster, a, b, conflicts } = await setUp();
    beforeConfirm(async () => {
      await cluster.send('n2', put(a, '1'));
      await sleep(cluster, 300);
      (cluster.replica('n1', 1).machine as KvStateMachine).recent.stop();
    });
    expect(await valuesOf(cluster, [a, b])).toEqual(['1', undefined]);
    expect(conflicts.forgotten).toBe(1);
  });

  it('does not depend on the watch history', { tags: 'slow' }, async () => {
    const cluster = new SimCluster({ nodes: 3, shards: 2 });
    Object.assign(cluster.watch, { retentionMs: 1, historyBytes: 1 });
    for (const id of cluster.machines.keys()) await cluster.start(id);
    await cluster.untilHealthy();
    const keys = [keyOn(cluster, 1, 'k/'), keyOn(cluster, 2, 'k/')];
    await store(cluster, keys);
    beforeConfirm(async () => {
      const index = cluster.replica('n1', 1).applied;
      while (cluster.shard(1).history.floor <= index)
        await Promise.all([cluster.send('n2', put(keyOn(cluster, 1, 'other'), '1')), sleep(cluster, 100)]);
    }, 100);
    expect(await valuesOf(cluster, keys)).toEqual(['1', '1']);
    expect(cluster.node('n1').snapshots.reads[kind].direct).toBe(1);
  });

  it('omits a key that expired before its confirmation', { tags: 'slow' }, async () => {
    const { cluster, a, b, conflicts } = await setUp();
    await store(cluster, [b]);
    await store(cluster, [a], 600);
    beforeConfirm(() => sleep(cluster, 600));
    expect(await valuesOf(cluster, [a, b])).toEqual([undefined, '1']);
    expect(conflicts).toMatchObject({ expired: 1, written: 0 });
  });

  it('keeps a key that was renewed while it waited beyond the expiry that it had read', { tags: 'slow' }, async () => {
    const { cluster, a, b } = await setUp();
    await store(cluster, [a], 1_000);
    beforeConfirm(() => Promise.all([cluster.send('n2', put(a, '1', { ttlMs: 60_000 })), sleep(cluster, 3_000)]));
    expect(await valuesOf(cluster, [a, b])).toEqual(['1', undefined]);
  });
});

it('reports neither an expired key nor too long a TTL in a read-only transaction on an idle shard', async () => {
  const { cluster, a } = await setUp();
  await cluster.put('n1', a, '1', { ttlMs: 5_000 });
  await cluster.scheduler.runFor(4_000);
  expect((await run(cluster, readAll([a]))).results[0]!.expires_in).toBeLessThanOrEqual(1_000);
  await cluster.scheduler.runFor(1_005);
  expect((await run(cluster, readAll([a]))).results).toMatchObject([{ status: 404 }]);
});
