/** How commands become reads and commits: order, atomicity, limits, expiry and failures. */

import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { OK, type Resp } from '../../../src/kv/chaos/support/resp-client.ts';
import { Store } from '../../../src/kv/redis/steps/store.ts';
import { slotOfKey } from '../../../src/shardctrl/index.ts';
import { SimCluster } from '../../support/sim-cluster.ts';
import { SimRedis } from '../../support/sim-redis.ts';
import { secureCluster } from '../auth/secure-cluster.ts';
import { keepRunning, sleep } from '../snapshot/helpers.ts';
import { error, times } from './helpers.ts';

const MIB = 1_048_576;
const QUEUED = { '+': 'QUEUED' };

async function start(options: { nodes?: number; shards?: number; replicas?: number } = {}) {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2, ...options });
  const redis = new SimRedis(cluster);
  const { maps } = cluster.node('n1');
  const keyOn = (shard: number, name = 'k'): string =>
    times(100, (i) => `${name}${i}`).find((key) => maps.ownerOf(slotOfKey(Buffer.from(`redis/0/${key}`))) === shard)!;
  const entries = (): number =>
    [1, 2].reduce((sum, id) => sum + cluster.replica(cluster.leaderOf(id)!, id).lastIndex, 0);
  return { cluster, redis, client: redis.connect('n1'), keyOn, entries };
}

it('stores key k of database n as redis/n/k', async () => {
  const { cluster, client } = await start();
  await cluster.put('n2', 'redis/3/from-http', 'h');
  expect(await client.run('set k zero', 'select 3', 'set k three', 'get from-http')).toEqual([OK, OK, OK, 'h']);
  expect([await cluster.value('n2', 'redis/0/k'), await cluster.value('n2', 'redis/3/k')]).toEqual(['zero', 'three']);
});

describe('a pipeline', () => {
  it('never shows a later write without an earlier one on another shard', { tags: 'slow' }, async () => {
    const { cluster, redis, keyOn } = await start();
    const [data, ready] = [keyOn(1), keyOn(2)];
    const [writer, reader] = [redis.connect('n1'), redis.connect('n2')];
    let round = 0;
    const stop = keepRunning(cluster, [
      () => writer.send(`set ${data} ${++round}`, `set ${ready} ${round}`),
      async () => {
        const [flag] = await reader.send(`get ${ready}`);
        expect(Number((await reader.send(`get ${data}`))[0])).toBeGreaterThanOrEqual(Number(flag));
      },
    ]);
    await cluster.until(() => round > 40, '40 rounds');
    expect((await stop()).fewest).toBeGreaterThan(10);
  });

  it('takes a few log entries, and keeps each error to its command', async () => {
    const { client, entries } = await start();
    const before = entries();
    const replies = await client.run(
      ...times(300, (i) => `set k${i} ${i}`),
      'hget k1 f',
      'incr k1',
      'nonsense',
      'get k1',
    );
    expect(replies.slice(299)).toEqual([OK, error(/^WRONGTYPE/), 2, error(/unknown command/), '2']);
    expect(entries() - before).toBeLessThan(10);
  });

  it('may exceed the limits of one atomic step', { tags: 'slow' }, async () => {
    const { client } = await start();
    const value = 'v'.repeat(MIB);
    expect(await client.run(...times(6, (i) => ['set', `big${i}`, value]))).toEqual(times(6, () => OK));
    expect(await client.run(...times(6, (i) => `getrange big${i} 0 0`))).toEqual(times(6, () => 'v'));
    expect(await client.run('ping', 'del big0 big1 big2 big3 big4 big5')).toEqual([{ '+': 'PONG' }, 6]);
    expect(await client.run(...times(1_100, (i) => `incr n${i}`))).toEqual(times(1_100, () => 1));
  });

  it('fails only the commands on an unavailable shard', { tags: 'slow' }, async () => {
    const { cluster, redis, keyOn } = await start({ nodes: 6 });
    const { maps } = cluster.node('n1');
    const [down, up] = [keyOn(1), keyOn(2)];
    const victims = maps.replicasOf(1).filter((id) => !maps.replicasOf(2).includes(id));
    expect(victims.length).toBeGreaterThanOrEqual(2);
    const client = redis.connect(maps.replicasOf(2)[0]!);
    await client.call(`del ${up} ${down}`);
    for (const id of victims) cluster.kill(id);
    const replies = await client.run(`append ${up} a`, `append ${down} b`, `append ${up} c`);
    expect(replies).toEqual([1, error(/^TRYAGAIN .*s1/), 2]);
  });

  it('reads and deletes on a full disk', { tags: 'slow' }, async () => {
    const { cluster, client } = await start();
    await client.run('set a 1', 'set b 2');
    for (const { disk } of cluster.machines.values()) disk.nearlyFull = true;
    await cluster.settle(sleep(cluster, 2_000));
    expect(await client.run('get a', 'set c 3', 'del b', 'get b')).toEqual(['1', error(/^OOM .*disk space/), 1, null]);
  });
});

describe('an atomic step', () => {
  it('names its limits on bytes and on work, and applies nothing beyond them', { tags: 'slow' }, async () => {
    const { client } = await start();
    const inBlock = async (...commands: string[]) =>
      (await client.run('multi', 'set mark 1', ...commands, 'exec')).at(-1);
    const grow = times(5, (i) => `setrange big${i} ${MIB - 1} x`);
    expect(await inBlock(...grow)).toEqual(error(/too much data.* 4194304 bytes/));
    await client.run(...grow);
    expect(await client.call('mget big0 big1 big2 big3 big4')).toHaveLength(5);
    expect(await inBlock(...times(20, () => 'get big0'))).toEqual(error(/too much work/));
    expect(await client.call('exists mark')).toBe(0);
  });

  it('bounds the replies of the commands that describe the server', { tags: 'slow' }, async () => {
    const { client } = await start();
    const replies = (await client.run('multi', 'incr n', ...times(300, () => 'command'), 'exec')).at(-1) as Resp[];
    expect([replies[0], replies.length, replies.at(-1)]).toEqual([1, 301, error(/^ERR replies too large/)]);
  });

  it('keeps a sum across shards while it is moved in blocks', { tags: 'slow' }, async () => {
    const { cluster, redis, client, keyOn } = await start();
    const [a, b] = [keyOn(1), keyOn(2)];
    await client.call(`mset ${a} 100 ${b} 0`);
    const movers = ['n1', 'n2', 'n3'].map((id) => redis.connect(id));
    const stop = keepRunning(cluster, [
      ...movers.map((mover) => async () => {
        expect((await mover.send('multi', `decr ${a}`, `incr ${b}`, 'exec'))[3]).toHaveLength(2);
      }),
      async () => {
        const [values] = (await client.send(`mget ${a} ${b}`)) as string[][];
        expect(Number(values![0]) + Number(values![1])).toBe(100);
      },
    ]);
    await cluster.settle(sleep(cluster, 1_000));
    // Writers that wait for each other's reservations would take 100 ms until one of these ends.
    expect((await stop()).slowestMs).toBeLessThan(100);
  });

  it('does not run once a watched key was written, even with the same value, or has expired', async () => {
    const { cluster, redis, client } = await start();
    const exec = async () => (await client.run('multi', 'incr n', 'exec'))[2];
    await client.run('set k v', 'watch k absent');
    expect(await exec()).toEqual([1]);
    await client.call('watch k');
    await redis.connect('n2').call('set k v');
    expect(await exec()).toEqual({ '*': '-1' });
    await client.run('pexpire k 300', 'watch k');
    await cluster.settle(sleep(cluster, 300));
    expect(await exec()).toEqual({ '*': '-1' });
    expect(await exec()).toEqual([2]);
  });
});

describe('a hot key', () => {
  it('shares commits, and every node gets its turn', { tags: 'slow' }, async () => {
    const { cluster, redis, client, entries } = await start();
    const before = entries();
    const sums: Resp[] = [];
    const clients = times(33, (i) => redis.connect(`n${1 + (i % 3)}`));
    const stop = keepRunning(
      cluster,
      clients.map((each) => async () => sums.push(...(await each.send('hincrby hot n 1')))),
    );
    await cluster.until(() => sums.length > 1_500, '1,500 increments');
    const { fewest } = await stop();
    expect(sums.toSorted((a, b) => Number(a) - Number(b))).toEqual(times(sums.length, (i) => i + 1));
    expect(await client.call('hget hot n')).toBe(String(sums.length));
    expect(fewest).toBeGreaterThan(sums.length / clients.length / 2);
    expect(entries() - before).toBeLessThan(sums.length / 4);
  });

  it.each([
    ['single writes', (hot: string) => `incr ${hot}`],
    ['transactions from another shard', (hot: string, other: string) => `mset ${other} 1 ${hot} 1`],
  ])('does not starve a step among %s', { tags: 'slow' }, async (_, write) => {
    const { cluster, redis, keyOn } = await start();
    const [hot, other] = [keyOn(1), keyOn(2, 'a')];
    const writers = times(6, (i) => redis.connect(`n${1 + (i % 3)}`));
    const stop = keepRunning(
      cluster,
      writers.map((writer) => () => writer.send(write(hot, other))),
    );
    const client = redis.connect(['n1', 'n2'].find((id) => id !== cluster.leaderOf(1))!);
    for (let i = 0; i < 10; i++) expect(await client.call(`incrbyfloat ${hot} 1`)).toMatch(/^\d+$/);
    expect((await stop()).slowestMs).toBeLessThan(1_000);
  });

  it('is written again soon after a node has died with its reservation', async () => {
    const { cluster, redis, keyOn } = await start();
    const key = keyOn(1);
    const leader = cluster.leaderOf(1)!;
    const holder = ['n1', 'n2'].find((id) => id !== leader)!;
    const request = {
      keys: [Buffer.from(`redis/0/${key}`)],
      idempotencyKey: 'x',
      durationMs: 200,
      isOnAllShards: false,
    };
    await cluster.settle(
      cluster.node(holder).kv.reserve(request, { timeoutMs: 8_000, noForward: false, requestId: '' }),
    );
    cluster.kill(holder);
    const startMs = cluster.scheduler.nowMs;
    expect(await redis.connect(leader).call(`incr ${key}`)).toBe(1);
    expect(cluster.scheduler.nowMs - startMs).toSatisfy((ms: number) => ms > 150 && ms < 300);
  });
});

describe('expiry', () => {
  it('does not move when a key is rewritten or renamed', { tags: 'slow' }, async () => {
    const { cluster, client, keyOn } = await start();
    const [from, to] = [keyOn(1), keyOn(2)];
    await client.call(`set ${from} 1 px 5000`);
    const atMs = await client.call(`pexpiretime ${from}`);
    for (const command of ['append # 1', 'incr #', 'set # 5 keepttl', 'setrange # 0 7', 'incrbyfloat # 1']) {
      await cluster.settle(sleep(cluster, 100));
      await client.call(command.replace('#', from));
      await client.run(command.replace('#', from), 'ping');
    }
    await client.call(`rename ${from} ${to}`);
    expect(await client.run(`exists ${from}`, `pexpiretime ${to}`)).toEqual([0, atMs]);
  });

  it.each(['get k', 'exists k', 'mget k other', 'ttl k', 'incr k', 'setnx k v', 'append k v', 'del k'])(
    'hides a key from "%s" as soon as its time has come',
    { tags: 'slow' },
    async (command) => {
      const { cluster, client } = await start();
      const onAbsent = await client.call(command);
      await client.call('set k 7 px 130');
      await cluster.settle(sleep(cluster, 130));
      expect(await client.call(command)).toEqual(onAbsent);
    },
  );
});

describe('a failover', () => {
  it.each(['incr #', 'hincrby # n 1'])('applies "%s" once, without an error', { tags: 'slow' }, async (command) => {
    const { cluster, redis, keyOn } = await start();
    const leader = cluster.leaderOf(1)!;
    const client = redis.connect(['n1', 'n2'].find((id) => id !== leader)!);
    const replica = cluster.replica(leader, 1);
    const propose = replica.propose.bind(replica);
    const lose = (): void => cluster.scheduler.after(0, () => cluster.kill(leader)) && undefined;
    const spy = vi
      .spyOn(replica, 'propose')
      .mockImplementationOnce((data, waiter) =>
        propose(data, { rejected: () => waiter.unknown(), unknown: () => waiter.unknown(), applied: lose }),
      );
    onTestFinished(() => spy.mockRestore());
    const increment = command.replace('#', keyOn(1));
    expect([await client.call(increment), await client.call(increment)]).toEqual([1, 2]);
    expect(cluster.leaderOf(1)).not.toBe(leader);
  });

  it('lets no delayed deletion of FLUSHDB remove a later write, and flushes a key that changes meanwhile', {
    tags: 'slow',
  }, async () => {
    const { cluster, redis, client } = await start();
    const other = redis.connect('n2');
    await client.call('mset quiet 1 busy 1');
    const { kv } = cluster.node('n1');
    const deleteListed = kv.deleteListed.bind(kv);
    vi.spyOn(kv, 'deleteListed').mockImplementationOnce(async (...args) => {
      await other.send('incr busy');
      return deleteListed(...args);
    });
    const { router } = cluster.node('n1');
    const [commands, writes] = [vi.spyOn(router, 'propose'), vi.spyOn(router, 'execute')];
    expect(await client.run('flushdb', 'exists quiet busy', 'mset quiet 2 busy 2')).toEqual([OK, 0, OK]);
    expect([commands.mock.calls.length > 0, writes.mock.calls.length > 0]).toEqual([true, true]);
    for (const args of [...commands.mock.calls]) await cluster.settle(router.propose(...args));
    for (const [request] of [...writes.mock.calls]) await cluster.execute('n1', request);
    expect(await client.call('mget quiet busy')).toEqual(['2', '2']);
  });

  it('reports an unknown outcome as an error that no library retries', { tags: 'slow' }, async () => {
    const { cluster, redis, keyOn } = await start();
    const client = redis.connect(cluster.leaderOf(1)!);
    cluster.isolate(cluster.leaderOf(1)!);
    expect(await client.call(`incr ${keyOn(1)}`)).toEqual(error(/^ERR outcome unknown.*may have been applied/));
    cluster.heal();
    expect(await client.call(`set ${keyOn(1)} v`)).toEqual(OK);
  });
});

describe('a token', () => {
  const GRANTS = [
    { prefix: 'redis/0/app:', access: 'readwrite' },
    { prefix: 'redis/0/shared:', access: 'read' },
  ];

  it('is required, and limits every key of every command', async () => {
    const { cluster, issue } = await secureCluster();
    const { token } = await issue('app', GRANTS);
    const client = new SimRedis(cluster).connect('n2');
    expect(await client.run('get app:k', 'ping', 'auth wrong', `auth ${token}`)).toEqual([
      error(/^NOAUTH/),
      error(/^NOAUTH/),
      error(/^WRONGPASS/),
      OK,
    ]);
    expect(await client.run('set app:k v', 'get shared:k')).toEqual([OK, null]);
    const denied = [
      'get k',
      'set shared:k v',
      'mget app:k k',
      'mset app:k v k v',
      'rename app:k k',
      'rename shared:k app:k',
    ];
    for (const command of [...denied, 'del app:k k', 'watch k', 'getex shared:k persist'])
      expect(await client.call(command), command).toEqual(error(/^NOPERM/));
    expect(await client.run('multi', 'select 1', 'set app:k v', 'exec', 'get app:k')).toEqual([
      OK,
      QUEUED,
      error(/^NOPERM/),
      error(/^EXECABORT/),
      'v',
    ]);
    expect(await client.run('reset', 'get app:k')).toEqual([{ '+': 'RESET' }, error(/^NOAUTH/)]);
  });

  it('is required before a script is cached', async () => {
    const redis = new SimRedis((await secureCluster()).cluster);
    const add = vi.spyOn(redis.listener('n1').sharedScripts.cache, 'add');
    expect(await redis.connect('n1').call(['script', 'load', 'return 1'])).toEqual(error(/^NOAUTH/));
    expect(add).not.toHaveBeenCalled();
  });

  it('loses a grant on its open connection, even in the middle of a block', async () => {
    const { cluster, issue, asRoot } = await secureCluster();
    const { token } = await issue('app', GRANTS);
    const client = new SimRedis(cluster).connect('n1');
    await client.run(`auth ${token}`, 'multi', 'set app:k v');
    await asRoot('PUT /v1/admin/roles/app', { grants: GRANTS.slice(1) });
    await cluster.settle(sleep(cluster, 1_000));
    expect(await client.run('exec', 'get app:k')).toEqual([error(/^EXECABORT.*NOPERM/), error(/^NOPERM/)]);
    expect(await cluster.value('n1', 'redis/0/app:k')).toBeNull();
  });
});

describe('blocks with a common key and keys on various shards', () => {
  const order = (name: string): string[] => ['multi', 'incr stock', `set ${name} x`, 'del none', 'exec'];

  it('keep their own replies, and do not conflict', { tags: 'slow' }, async () => {
    const { cluster, redis, client } = await start({ shards: 4 });
    const clients = times(30, (i) => redis.connect(`n${(i % 3) + 1}`));
    const placeAll = (prefix: string) =>
      cluster.settle(Promise.all(clients.map((each, i) => each.send(...order(prefix + i)))));
    await placeAll('first');
    const commit = vi.spyOn(Store.prototype, 'commit');
    onTestFinished(() => commit.mockRestore());
    const replies = (await placeAll('second')).map((each) => each.at(-1));
    expect(replies).toEqual(expect.arrayContaining(times(30, (i) => [31 + i, OK, 0])));
    expect([commit.mock.calls.length, await client.run('dbsize')]).toEqual([0, [61]]);
  });

  it('do not make a block that reads the common key lose races', { tags: 'slow' }, async () => {
    const { cluster, redis, client } = await start({ shards: 4 });
    let orders = 0;
    const writers = times(9, (i) => redis.connect(`n${(i % 3) + 1}`));
    const stop = keepRunning(
      cluster,
      writers.map((each) => () => each.send(...order(`order${orders++}`))),
    );
    // The first blocks conflict in the queues, after which their keys count as hot for a second.
    await cluster.settle(sleep(cluster, 1_500));
    const commit = vi.spyOn(Store.prototype, 'commit');
    onTestFinished(() => commit.mockRestore());
    for (let i = 0; i < 3; i++) await client.run('multi', 'get stock', 'incr stock', 'exec');
    await stop();
    expect(commit).toHaveBeenCalledTimes(3);
  });

  it('stay in the queues of all nodes while blocks that read the common key compete', { tags: 'slow' }, async () => {
    const { cluster, redis } = await start({ shards: 4 });
    let orders = 0;
    const keepOrdering = (node: string, ...reads: string[]) =>
      keepRunning(
        cluster,
        times(4, () => redis.connect(node)).map(
          (each) => () => each.send(...order(`order${orders++}`).toSpliced(1, 0, ...reads)),
        ),
      );
    const [stopWriters, stopReaders] = [keepOrdering('n1'), keepOrdering('n2', 'get stock')];
    await cluster.settle(sleep(cluster, 1_500));
    const direct = vi.spyOn(redis.listener('n1').executor.store, 'run');
    await cluster.settle(sleep(cluster, 4_000));
    expect(direct).not.toHaveBeenCalled();
    await stopReaders();
    await cluster.until(() => direct.mock.calls.length > 0, 'blocks to be direct calls again');
    await stopWriters();
  });

  it('apply their other commands if the increment fails', { tags: 'slow' }, async () => {
    const { client } = await start({ shards: 4 });
    await client.run('set stock text');
    for (const name of times(10, (i) => `order${i}`)) {
      expect((await client.run(...order(name))).at(-1)).toEqual([error(/not an integer/), OK, 0]);
      expect(await client.run(`get ${name}`)).toEqual(['x']);
    }
  });
});
