/** Whatever frees space passes a full disk and a full quota, and nothing else does. */
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { OK } from '../../../src/kv/chaos/support/resp-client.ts';
import { DiskSpaceGuard } from '../../../src/kv/cluster/capacity/disk-space-guard.ts';
import type { SimCluster } from '../../support/sim-cluster.ts';
import { simulate, TappedClient } from '../client/tapped-client.ts';
import { error, start } from '../redis/helpers.ts';
import { keyOn } from '../txn/helpers.ts';
import { deleteAndDecrement, listedBytes, outcomeOf } from './helpers.ts';

const bytes = (length: number) => Buffer.alloc(length, 'x');

async function fillDisks(): Promise<void> {
  const spy = vi.spyOn(DiskSpaceGuard.prototype, 'isNearlyFull').mockReturnValue(true);
  onTestFinished(() => spy.mockRestore());
}

/** The quota is far below the use, so it stays full whatever a test deletes. */
const fillQuota = (cluster: SimCluster): Promise<unknown> => new TappedClient(cluster).client.admin.setQuota('', 1);

describe.each([
  { name: 'disk', fill: fillDisks, refusal: 'disk_full' },
  { name: 'quota', fill: fillQuota, refusal: 'quota_exceeded' },
])('a full $name', ({ fill, refusal }) => {
  test.each([1, 2])('passes a transaction that frees more than it adds, with keys on shards 1 and %i', (shard) =>
    simulate(async ({ client, cluster }) => {
      const file = (name: string) => keyOn(cluster, 1, name);
      const other = (name: string) => keyOn(cluster, shard, name);
      for (const name of ['a', 'b', 'c', 'd']) await client.put(file(name), bytes(10_000));
      await client.incr(other('usage'), 20_000);
      await fill(cluster);
      await deleteAndDecrement(client, file('a'), other('usage'));
      await client.txn().put(file('b'), bytes(5_000)).incr(other('usage'), -5_000).commit();
      await client.txn().delete(file('c')).put(other('tombstone'), bytes(3_000)).commit();
      const before = await listedBytes(client, '');
      const growing = [
        client.txn().delete(file('d')).put(other('larger'), bytes(11_000)).commit(),
        // The node cannot tell that this one adds data. The shards do.
        client.txn().delete(file('missing')).put(other('small'), 'v').commit(),
      ];
      expect(await Promise.all(growing.map(outcomeOf))).toEqual(growing.map(() => refusal));
      expect([`${(await client.get(other('usage')))?.value}`, await listedBytes(client, '')]).toEqual(['5000', before]);
    }),
  );

  test('passes smaller values, deletions, trims, and the renewal and end of leases and locks', () =>
    simulate(async ({ client, other, cluster, sleep }) => {
      const [lease, log] = [await client.lease({ ttl: '3s' }), client.log('{log}')];
      for (const key of ['k/1', 'k/2', 'k/3', 'k/4', 'range/1', 'range/2']) await client.put(key, bytes(100));
      for (const shard of [1, 2]) await client.put(keyOn(cluster, shard, 'leased'), bytes(100), { lease });
      for (const entry of ['1', '2']) await log.append(entry);
      const lock = await client.lock('lock');
      const waiter = other.lock('lock');
      await sleep(500);
      await fill(cluster);
      expect(await outcomeOf(client.put('k/1', bytes(101)))).toBe(refusal);
      await client.put('k/1', bytes(99));
      await client.batch([
        { op: 'put', key: 'k/2', value: 'v' },
        { op: 'put', key: 'k/3', value: 'v' },
        { op: 'delete', key: 'k/4' },
      ]);
      expect(await client.deletePrefix('range/')).toBe(2);
      await log.trim('2');
      await sleep(6_000);
      await client.put(keyOn(cluster, 2, 'leased'), 'v', { lease });
      await lock.release();
      await (await waiter).release();
      await lease.revoke();
      const left = await Array.fromAsync(client.list());
      expect(left.map(({ key, value }) => `${key} ${value!.length}`)).toEqual([
        'k/1 99',
        'k/2 1',
        'k/3 1',
        '{log} 1',
        '{log}/00000000000000000002 1',
      ]);
      expect(await client.admin.usage()).toMatchObject({ keys: 5, exact: true });
    }));

  test('passes the Redis commands that remove data, and answers the others with OOM', async () => {
    const { cluster, client, clients } = await start();
    const members = Array.from({ length: 30 }, (_, i) => `member-${i}`).join(' ');
    await client.run(`rpush list ${members}`, `sadd set ${members}`, `hset hash ${members}`, 'zadd zset 1 a 2 b');
    await client.run(`set large ${'x'.repeat(100)}`, 'set count 10');
    await cluster.settle(fill(cluster));
    const removals = ['lpop list', 'srem set member-0', 'hdel hash member-0', 'zrem zset a', 'ltrim list 0 19'];
    const OOM = error(/^OOM /);
    const large = 'x'.repeat(500);
    const replies = await client.run(`rpush list ${large}`, ...removals, `set new ${large}`);
    expect(replies).toEqual([OOM, 'member-0', 1, 1, 1, OK, OOM]);
    expect((await client.run('multi', 'del large', 'decr count', 'exec')).at(-1)).toEqual([1, 9]);
    expect((await client.run('multi', 'lpop list', `set new ${'x'.repeat(50)}`, 'exec')).at(-1)).toEqual(OOM);
    expect(await client.call(['eval', 'set new v', '0'])).toEqual(OOM);
    // Concurrent pops conflict, which must not look like growth.
    const pops = await cluster.settle(
      Promise.all(clients.map((each) => each.send('rpop list', 'lpop list', 'rpop list'))),
    );
    expect(new Set(pops.flat()).size).toBe(9);
    expect(await client.run('llen list', 'exists new')).toEqual([11, 0]);
  });
});

test('a full disk keeps the writes that add data out of the log, and tells how to find the largest prefixes', () =>
  simulate(async ({ client, cluster }) => {
    const key = keyOn(cluster, 1, 'k');
    await client.put(key, bytes(10_000));
    await fillDisks();
    const lastIndex = () => cluster.replica(cluster.leaderOf(1)!, 1).lastIndex;
    const before = lastIndex();
    for (const write of [() => client.put(key, bytes(10_000)), () => client.txn().put(key, bytes(10_001)).commit()])
      await expect(write()).rejects.toMatchObject({ message: expect.stringContaining("'quorate du'") });
    expect(lastIndex()).toBe(before);
  }));
