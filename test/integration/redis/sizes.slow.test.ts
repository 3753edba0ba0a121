/** Steps with many keys, large values and large collections. */

import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { OK, type Resp } from '../../../src/kv/chaos/support/resp-client.ts';
import { KvStateMachine } from '../../../src/kv/storage/store/index.ts';
import { reshard } from '../scenarios/helpers.ts';
import { keepRunning, sleep } from '../snapshot/helpers.ts';
import { readAll, run, send } from '../txn/helpers.ts';
import { error, keys, mset, start, times } from './helpers.ts';

describe('an atomic step', () => {
  it('writes 10,000 keys, and applies nothing beyond a limit', async () => {
    const { client } = await start();
    const tooMany = error(/limit .* writes is 10000/);
    expect(await client.call(mset(keys(10_001)))).toEqual(tooMany);
    expect(await client.call(['eval', `${mset(keys(10_000)).join(' ')};get other`, 0])).toEqual(tooMany);
    expect(await client.run('multi', ['mget', ...keys(10_001)], 'set k0 v', 'exec')).toEqual([
      OK,
      { '+': 'QUEUED' },
      tooMany,
      error(/^EXECABORT/),
    ]);
    expect(await client.call(['mget', ...keys(100_001)])).toEqual(error(/limit .* reads is 100000/));
    expect(await client.call(mset(keys(3_000, 'k'.repeat(900))))).toEqual(error(/limit for the keys .* 2097152 bytes/));
    expect(await client.call(mset(keys(9_000), 'v'.repeat(1_000)))).toEqual(error(/limit of 8388608 bytes/));
    expect(await client.run('dbsize', mset(keys(10_000)), 'dbsize')).toEqual([0, OK, 10_000]);
  });

  it.each([1, 2])('reads slices of %i shards at one instant, through a split and a failover', async (shards) => {
    const { cluster, clients } = await start({ shards });
    // A slice must take time, or no write could fall between two of them.
    const { withRecords } = KvStateMachine.prototype;
    const slow = vi.spyOn(KvStateMachine.prototype, 'withRecords').mockImplementation(async function (
      this: KvStateMachine,
      part,
      query,
    ) {
      if (part.limitsStoredBytes) await sleep(cluster, 10);
      return withRecords.call(this, part, query);
    });
    onTestFinished(() => slow.mockRestore());
    const accounts = keys(2_400);
    await clients[0]!.call(mset(accounts, '0'));
    const [reader, mover] = clients.filter((_, i) => `n${i + 1}` !== cluster.leaderOf(1));
    const leader = cluster.leaderOf(1)!;
    const sums: number[] = [];
    let moves = 0;
    const stop = keepRunning(cluster, [
      () => mover!.send('multi', `decr k${++moves % 7}`, `incr k${2_399 - (moves % 5)}`, 'exec'),
      async () => {
        const [values] = (await reader!.send(['mget', ...accounts])) as string[][];
        sums.push(values!.reduce((sum, value) => sum + Number(value), 0));
        await sleep(cluster, 50);
      },
    ]);
    await reshard(cluster, shards + 1);
    cluster.kill(leader);
    const before = sums.length;
    await cluster.until(() => sums.length > before + 10, 'ten more reads');
    await stop();
    expect(new Set(sums)).toEqual(new Set([0]));
  });

  it('keeps the slices that it has read when a later one times out', async () => {
    const { cluster, client } = await start({ shards: 1 });
    await client.call('set k0 v');
    const { withRecords } = KvStateMachine.prototype;
    let reads = 0;
    const slow = vi.spyOn(KvStateMachine.prototype, 'withRecords').mockImplementation(async function (
      this: KvStateMachine,
      part,
      query,
    ) {
      // One attempt at a slice tries two replicas.
      if (part.limitsStoredBytes && [4, 5].includes(++reads)) await sleep(cluster, 1_500);
      return withRecords.call(this, part, query);
    });
    onTestFinished(() => slow.mockRestore());
    expect(await client.call(['exists', ...keys(5_000)])).toBe(1);
    expect(reads).toBe(7);
  });

  it('fetches no value for commands that need none, on any node', async () => {
    const { clients, client } = await start({ nodes: 4, shards: 1 });
    const large = keys(100);
    await client.run(...large.map((key) => ['set', key, 'v'.repeat(170_000)]));
    const inBlock = async (command: string) =>
      (await client.run(['watch', ...large], 'multi', ...large.map((key) => command.replace('#', key)), 'exec')).at(-1);
    for (const each of clients) {
      expect(await each.call(['exists', ...large])).toBe(100);
      expect(await each.call('strlen k0')).toBe(170_000);
    }
    expect(await client.call(['eval', `exists ${large.join(' ')}`, 100, ...large])).toBe(100);
    expect(await inBlock('get #')).toEqual(error(/too much data/));
    for (const command of ['expire # 100', 'del #']) expect(await inBlock(command)).toEqual(times(100, () => 1));
  });
});

describe("a read that exceeds one shard's response", () => {
  const LARGE = keys(5, 'large');
  const fill = LARGE.map((key) => `setrange ${key} 999999 x`);
  const overHttp = (names: string[]) => readAll(names.map((name) => `redis/0/${name}`));

  /** Runs `work` before each read of a slice. */
  function beforeSlices(work: () => Promise<unknown>): void {
    const { withRecords } = KvStateMachine.prototype;
    const spy = vi.spyOn(KvStateMachine.prototype, 'withRecords').mockImplementation(async function (
      this: KvStateMachine,
      part,
      query,
    ) {
      await work();
      return withRecords.call(this, part, query);
    });
    onTestFinished(() => spy.mockRestore());
  }

  it('sees one instant while its keys change, through a split', async () => {
    const { cluster, clients, client } = await start({ shards: 1 });
    await client.run(...fill, 'mset a 0 z 0');
    beforeSlices(() => sleep(cluster, 10));
    const names = ['a', ...LARGE, 'z'];
    const sums: number[] = [];
    const stop = keepRunning(cluster, [
      () => client.send('multi', 'decr a', 'incr z', 'exec'),
      async () => {
        const [values] = (await clients[1]!.send(['mget', ...names])) as string[][];
        const { results } = await send(cluster, overHttp(names));
        sums.push(Number(values![0]) + Number(values![6]), Number(results[0]!.value) + Number(results[6]!.value));
      },
    ]);
    await cluster.until(() => sums.length >= 4, 'four reads');
    await reshard(cluster, 2);
    await stop();
    expect(new Set(sums)).toEqual(new Set([0]));
  });

  it('takes the other branch if a comparison changes before the slices are read', async () => {
    const { cluster, client } = await start({ shards: 1 });
    await client.run(...fill);
    let reads = 0;
    beforeSlices(async () => ++reads === 2 && client.send('set flag up'));
    const compare = [{ key: 'redis/0/flag', exists: false }];
    const reply = await run(cluster, { compare, ...overHttp(LARGE), failure: overHttp(['flag']).success });
    expect(reply).toMatchObject({ succeeded: false, results: [{ value: 'up' }] });
  });

  it('limits the members of its collections', async () => {
    const { client } = await start({ shards: 1 });
    for (const key of LARGE) await client.call(['rpush', key, ...times(110_000, () => 'member')]);
    const replies = await client.run('multi', ...LARGE.map((key) => `llen ${key}`), 'exec');
    expect(replies.at(-1)).toEqual(error(/limit .* 500000 members/));
  });
});

describe('a DEL by itself', () => {
  it.each([
    ['keys', keys(10_500)],
    ['bytes of names', keys(2_500, 'k'.repeat(900))],
  ])('runs in parts if it has too many %s', async (_, names) => {
    const { client } = await start();
    await client.call(mset(names.filter((_, i) => i % 100 === 0)));
    expect(await client.run('ping', ['unlink', ...names, names[0]!], 'dbsize')).toEqual([
      { '+': 'PONG' },
      names.length / 100,
      0,
    ]);
  });

  it('does not claim that nothing was applied if a part fails', async () => {
    const { cluster, client } = await start();
    const failure = { kind: 'failed', error: { code: 'overloaded', detail: 'busy' } } as const;
    vi.spyOn(cluster.node('n1').kv, 'transact').mockResolvedValueOnce(failure);
    expect(await client.run(['del', ...keys(10_001)], 'del k')).toEqual([{ '-': 'ERR some keys may remain: busy' }, 0]);
  });
});

describe('a large collection', () => {
  it('is fetched once per change, also by a node without a replica', async () => {
    const { redis, clients, client } = await start({ nodes: 4, shards: 1 });
    await client.call(['sadd', 's', ...keys(2_000)]);
    for (const [i, each] of clients.entries()) {
      for (const _ of times(3, Number)) expect(await each.call('sismember s k7')).toBe(1);
      // The node that has written the set need not fetch it.
      const miss = each === client ? 0 : 1;
      expect(redis.listener(`n${i + 1}`).executor.store.counts).toMatchObject({ miss, hit: 3 - miss });
    }
    await client.call('srem s k7');
    for (const each of clients) expect(await each.call('sismember s k7')).toBe(0);
  });

  it('shows no change whose commit has failed', async () => {
    const { cluster, client } = await start();
    await client.run(['rpush', 'a', ...keys(2_000)], ['rpush', 'b', ...keys(2_000)]);
    for (const { disk } of cluster.machines.values()) disk.nearlyFull = true;
    await cluster.settle(sleep(cluster, 2_000));
    // Both commands free space, which a full disk allows. The filler adds more than they free.
    const filler = ['set', 'filler', 'x'.repeat(500_000)];
    for (const command of ['lpop a', 'rename a b'])
      expect((await client.run('multi', 'llen a', command, filler, 'exec')).at(-1)).toEqual(error(/^OOM/));
    for (const { disk } of cluster.machines.values()) disk.nearlyFull = false;
    await cluster.settle(sleep(cluster, 15_000));
    expect(await client.run('llen b', 'lpop a', 'llen b')).toEqual([2_000, 'k0', 2_000]);
  });

  it('gives each member to one of the nodes that pop at once', async () => {
    const { cluster, clients, client } = await start();
    await client.call(['sadd', 's', ...keys(1_500)]);
    const popped: Resp[] = [];
    const stop = keepRunning(
      cluster,
      clients.map((each) => async () => popped.push(...(await each.send('spop s')))),
    );
    await cluster.until(() => popped.length > 200, '200 members');
    await stop();
    expect([...popped, ...((await client.call('smembers s')) as Resp[])].sort()).toEqual(keys(1_500).sort());
  });

  it('takes thousands of changes to its scores in one block', async () => {
    const { client } = await start();
    await client.call(['zadd', 'z', ...times(60_000, (i) => [i, i]).flat()]);
    const block = [...times(10_000, (i) => `zincrby z 100000 ${i % 5_000}`), 'zrange z 54999 55000'];
    expect(((await client.run('multi', ...block, 'exec')).at(-1) as Resp[]).at(-1)).toEqual(['59999', '0']);
  });

  it('counts as nearly full before it rejects members', async () => {
    const { redis, client } = await start();
    const { counts } = redis.listener('n1').executor.store;
    const add = async (count: number) => [
      await client.call(['sadd', 's', ...times(count, (i) => String(i).padEnd(36))]),
      counts.nearlyFull,
    ];
    expect(await add(20_000)).toEqual([20_000, 0]);
    expect(await add(26_000)).toEqual([6_000, 1]);
    expect(await add(27_000)).toEqual([error(/limits\.value_bytes/), 1]);
  });
});

it.each([[['1', 'id']], [['0']]])(
  'runs a script that derives a key from a busy counter, with the keys %j',
  async (declared) => {
    const { cluster, redis } = await start({ shards: 1 });
    const writers = times(11, (i) => redis.connect(`n${1 + (i % 3)}`));
    const stop = keepRunning(
      cluster,
      writers.map((writer) => () => writer.send('incr id')),
    );
    const id = ['n1', 'n2'].find((each) => each !== cluster.leaderOf(1))!;
    const read = vi.spyOn(redis.listener(id).executor.store, 'read');
    for (let i = 0; i < 20; i++)
      expect(await redis.connect(id).call(['eval', 'incr id;hset item$ f v', ...declared])).toBe(1);
    await stop();
    expect(read.mock.calls.length).toBeLessThanOrEqual(20 * 4);
  },
);

it('shares commits between the calls of a script that has a hot key among its undeclared ones', async () => {
  const { cluster, redis } = await start({ shards: 1 });
  const clients = times(30, (i) => redis.connect(`n${1 + (i % 3)}`));
  let calls = 0;
  const stop = keepRunning(
    cluster,
    clients.map((client) => () => client.send(['eval', 'incr shared', 1, `own${calls++}`])),
  );
  await cluster.until(() => calls > 600, '600 calls');
  await stop();
  expect(await clients[0]!.call('get shared')).toBe(String(calls));
  expect(redis.listener('n1').executor.commits.applied).toBeLessThan(calls / 3 / 2);
});
