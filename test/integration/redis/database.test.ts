import { describe, expect, it, vi } from 'vitest';
import { OK } from '../../../src/kv/chaos/support/resp-client.ts';
import { MAX_CURSORS } from '../../../src/kv/data/broadcast/cursor-table.ts';
import { SimCluster } from '../../support/sim-cluster.ts';
import { type SimConnection, SimRedis } from '../../support/sim-redis.ts';
import { reshard } from '../scenarios/helpers.ts';

async function start() {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2 });
  const redis = new SimRedis(cluster);
  return { cluster, redis, client: redis.connect('n1') };
}

const named = (prefix: string, count: number): string[] =>
  Array.from({ length: count }, (_, i) => `${prefix}${String(i).padStart(5, '0')}`);

const fill = (client: SimConnection, keys: readonly string[]) => client.run(...keys.map((key) => ['set', key, 'v']));

const scan = async (client: SimConnection, cursor: string, ...options: (string | number)[]) =>
  (await client.call(['scan', cursor, ...options])) as [string, string[]];

/** Runs a whole iteration. `clientFor` is called before each call. */
async function scanAll(clientFor: (call: number, seen: string[]) => Promise<SimConnection>, ...options: string[]) {
  const keys: string[] = [];
  let [cursor, calls] = ['0', 0];
  do {
    const [next, page] = await scan(await clientFor(calls++, keys), cursor, ...options);
    expect(Number.isSafeInteger(Number(next))).toBe(true);
    keys.push(...page);
    cursor = next;
  } while (cursor !== '0');
  return { keys, calls };
}

describe('SCAN', () => {
  it('continues on any node, with long common prefixes, and in fewer calls as it goes', { tags: 'slow' }, async () => {
    const { redis, client } = await start();
    const keys = named('\xff'.repeat(900), 600);
    await fill(client, keys);
    const result = await scanAll(async (call) => redis.connect(`n${1 + (call % 3)}`));
    expect(result.keys).toEqual(keys);
    expect(result.calls).toBeGreaterThan(10);
    expect(result.calls).toBeLessThan(30);
  });

  it('continues after the node that issued the cursor has died, and on one that has restarted', {
    tags: 'slow',
  }, async () => {
    const { cluster, redis, client } = await start();
    const keys = named('k', 30);
    await fill(client, keys);
    const [cursor] = await scan(client, '0');
    await client.call('get k');
    cluster.kill('n1');
    expect((await scan(redis.connect('n2'), cursor))[1]).toEqual(keys.slice(10, 20));
    await cluster.start('n1');
    await cluster.untilHealthy();
    expect((await scan(redis.connect('n1'), cursor))[1]).toEqual(keys.slice(10, 20));
  });

  it('continues after shards were split and merged', { tags: 'slow' }, async () => {
    const { cluster, client } = await start();
    const keys = named('k', 40);
    await fill(client, keys);
    const result = await scanAll(async (call) => {
      if (call === 1 || call === 2) await reshard(cluster, call === 1 ? 3 : 1);
      return client;
    });
    expect(result.keys).toEqual(keys);
  });

  it('returns every key while the client deletes what it has seen', async () => {
    const { client } = await start();
    const keys = named('k', 100);
    await fill(client, keys);
    const result = await scanAll(async (_, seen) => {
      await client.call(['del', 'none', ...seen]);
      return client;
    });
    expect(result.keys).toEqual(keys);
  });

  it('starts over at a cursor that is unknown, or from another database', { tags: 'slow' }, async () => {
    const { client } = await start();
    const keys = named('k', 15);
    await fill(client, keys);
    const [cursor] = await scan(client, '0');
    expect((await scan(client, '18446744073709551615'))[1]).toEqual(keys.slice(0, 10));
    await client.call('select 1');
    await fill(client, keys);
    expect((await scan(client, cursor))[1]).toEqual(keys.slice(0, 10));
  });

  it("keeps a client's cursor while another floods the table", { tags: 'slow' }, async () => {
    const { cluster, client } = await start();
    await fill(client, named('k', 15));
    const [cursor] = await scan(client, '0');
    const { cursors } = cluster.node('n1').kv;
    for (let i = 0; i <= MAX_CURSORS; i++) cursors.save(`flood ${i}`, 'x', 'flooder');
    expect((await scan(client, cursor))[1]).toHaveLength(5);
    expect(await cluster.settle(cursors.find('flood 0'))).toBeNull();
  });

  it('filters by pattern and type, and reads only the range of the pattern', async () => {
    const { cluster, client } = await start();
    await client.run('set a1 v', 'hset a2 f v', 'sadd a3 m', 'set b1 v', ['set', '', 'v']);
    const list = vi.spyOn(cluster.node('n1').kv, 'list');
    expect(await scan(client, '0', 'match', 'a[12]')).toEqual(['0', ['a1', 'a2']]);
    expect(list.mock.calls.map(([{ start, end }]) => `${start} ${end}`)).toEqual(['redis/0/a redis/0/b']);
    expect(await scan(client, '0', 'type', 'HASH')).toEqual(['0', ['a2']]);
    expect(await scan(client, '0', 'type', 'string')).toEqual(['0', ['', 'a1', 'b1']]);
    expect(await scan(client, '0', 'type', 'zset')).toEqual(['0', []]);
  });
});

describe('KEYS, DBSIZE, FLUSHDB and FLUSHALL', () => {
  it('stay within their database', { tags: 'slow' }, async () => {
    const { cluster, client } = await start();
    const outside = ['redis/1', 'redis/10/a', 'redis/1x', 'redis/0/a', 'redis/2/', 'other'];
    for (const key of outside) await cluster.put('n1', key, 'v');
    await client.call('select 1');
    const keys = named('k', 1_500);
    await fill(client, keys);
    expect(await client.run('keys *', 'keys *499', 'dbsize')).toEqual([keys, ['k00499', 'k01499'], 1_500]);
    expect(await client.run('flushdb async', 'dbsize', 'flushdb now')).toEqual([OK, 0, { '-': 'ERR syntax error' }]);
    for (const key of outside) expect(await cluster.value('n1', key)).toBe('v');
  });

  it('FLUSHALL empties all databases, and keeps every key that is in none', async () => {
    const { cluster, client } = await start();
    const outside = ['app/k', 'redis', 'redis/', 'redis/0', 'redis/00/k', 'redis/16/k', 'redis/1x', 'redis/config'];
    for (const key of outside) await cluster.put('n1', key, 'v');
    const inEach = (command: string) => Array.from({ length: 16 }, (_, i) => [`select ${i}`, command]).flat();
    for (const flush of ['flushall', 'flushall async', 'flushall SYNC']) {
      await client.run(...inEach('set k v'));
      expect(await client.run('flushall now', 'dbsize', flush)).toEqual([{ '-': 'ERR syntax error' }, 1, OK]);
      expect(await client.run(...inEach('dbsize'))).toEqual(Array(16).fill([OK, 0]).flat());
    }
    for (const key of outside) expect(await cluster.value('n1', key)).toBe('v');
  });

  it('do not show a key that has expired but is not yet deleted', { tags: 'slow' }, async () => {
    const { cluster, client } = await start();
    await client.run('set a v px 20', 'set b v px 20000');
    const setMs = cluster.scheduler.nowMs;
    await cluster.until(() => cluster.scheduler.nowMs >= setMs + 20, 'the TTL has passed');
    expect(await client.run('keys *', 'dbsize', 'scan 0')).toEqual([['b'], 1, ['0', ['b']]]);
  });

  it('FLUSHDB outlasts a failover', { tags: 'slow' }, async () => {
    const { cluster, redis, client } = await start();
    await fill(client, named('k', 1_500));
    const leader = cluster.leaderOf(1)!;
    const id = leader === 'n1' ? 'n2' : 'n1';
    const deletion = vi.spyOn(cluster.node(id).kv, 'deleteListed');
    const replies = redis.connect(id).send('flushdb', 'dbsize');
    await cluster.until(() => deletion.mock.calls.length > 0, 'deletions are in flight');
    cluster.kill(leader);
    expect(await cluster.settle(replies)).toEqual([OK, 0]);
  });

  it('KEYS names the limit on its reply', async () => {
    const { cluster, client } = await start();
    const key = Buffer.from(`redis/0/${'k'.repeat(1_000)}`);
    const item = { key, value: key, contentType: '', revision: 1, version: 1, expiresMs: 0, expiresInMs: null };
    vi.spyOn(cluster.node('n1').kv, 'list').mockResolvedValue({
      kind: 'page',
      items: Array(4_000).fill(item),
      next: key,
    });
    expect(await client.call('keys *')).toEqual({
      '-': expect.stringMatching(/the limit .* 16777216 bytes; use SCAN/),
    });
  });

  it('are rejected in a block', async () => {
    const { client } = await start();
    const error = { '-': expect.stringContaining('works on a whole database') };
    expect(await client.run('multi', 'flushdb', 'flushall')).toEqual([OK, error, error]);
  });
});
