/** Pipelines while shards are unavailable: the connection's state, the order of writes, and the time limit. */

import { describe, expect, it, vi } from 'vitest';
import { OK } from '../../../src/kv/chaos/support/resp-client.ts';
import { SimCluster } from '../../support/sim-cluster.ts';
import { SimRedis } from '../../support/sim-redis.ts';
import { secureCluster } from '../auth/secure-cluster.ts';
import { sleep } from '../snapshot/helpers.ts';
import { error, times } from './helpers.ts';

const LIMIT_MS = 8_300;
const TRY_AGAIN = error(/^TRYAGAIN/);
const FAILED = error(/^(TRYAGAIN|ERR outcome unknown)/);

async function start(options: { nodes?: number; shards?: number } = {}) {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 4, ...options });
  const redis = new SimRedis(cluster);
  const { kv } = cluster.node('n1');
  const keysOn = (shard: number): string[] =>
    times(100, (i) => `k${i}`).filter((key) => kv.shardOf(Buffer.from(`redis/0/${key}`)) === shard);
  const cutOff = (durationMs: number): void => {
    cluster.isolate('n1');
    cluster.scheduler.after(durationMs, () => cluster.heal());
  };
  /** Sends a pipeline on a new connection. Somebody else must advance the time. */
  const timed = async (commands: string[], node = 'n1') => {
    const startMs = cluster.scheduler.nowMs;
    const replies = await redis.connect(node).send(...commands);
    return { replies, ms: cluster.scheduler.nowMs - startMs };
  };
  const run = (commands: string[], node?: string) => cluster.settle(timed(commands, node), 200_000);
  return { cluster, kv, client: redis.connect('n1'), keysOn, cutOff, timed, run };
}

describe("a connection's state", () => {
  it.each([
    'set x 1; select 1',
    'multi; select 1; set x 1; exec',
    'multi; get x; select 1; exec',
    'watch x; multi; select 1; exec',
  ])('has database 1 after "%s" has failed', { tags: 'slow' }, async (pipeline) => {
    const { cluster, client, cutOff } = await start();
    await client.run('set kept 0', 'select 1', 'set flushed 1', 'select 0');
    cutOff(9_000);
    expect(await client.run(...pipeline.split('; '))).toContainEqual(FAILED);
    expect(await client.call('flushdb')).toEqual(OK);
    expect([await cluster.value('n2', 'redis/0/kept'), await cluster.value('n2', 'redis/1/flushed')]).toEqual([
      '0',
      null,
    ]);
  });

  it('ignores the SELECT of a block that Valkey would not run', async () => {
    const { client } = await start();
    await client.call('set k zero');
    for (const pipeline of [
      'multi; select 1; discard',
      'multi; select 1; nonsense; exec',
      'watch n; incr n; multi; select 1; exec',
    ])
      expect((await client.run(...pipeline.split('; '), 'get k')).at(-1), pipeline).toBe('zero');
  });

  it('answers the commands that need no shard', { tags: 'slow' }, async () => {
    const { client, cutOff } = await start();
    cutOff(60_000);
    const replies = await client.run(
      'set x 1',
      'echo a',
      'multi',
      'client setname me',
      'get x',
      'exec',
      'client getname',
    );
    expect([replies[0], replies[1], ...replies.slice(5)]).toEqual([FAILED, 'a', FAILED, 'me']);
  });

  it.each([`watch k ${'x'.repeat(2_000)}`, `watch ${times(100_001, String).join(' ')}`])(
    'runs no block after rejected WATCH %#',
    { tags: 'slow' },
    async (watch) => {
      const { client } = await start();
      expect((await client.run(watch, 'multi', 'incr k', 'exec')).at(-1)).toEqual({ '*': '-1' });
      expect((await client.run('multi', 'incr k', 'exec')).at(-1)).toEqual([1]);
    },
  );

  it('does not keep its token after an AUTH that could not be verified', async () => {
    const { cluster, issue } = await secureCluster();
    const grants = [{ prefix: 'redis/', access: 'readwrite' }];
    const client = new SimRedis(cluster).connect('n3');
    expect(await client.call(`auth ${(await issue('first', grants)).token}`)).toEqual(OK);
    cluster.isolate('n3');
    await cluster.settle(sleep(cluster, 3_000));
    const { token } = await issue('second', grants);
    expect(await client.run(`auth ${token}`, 'flushdb')).toEqual([TRY_AGAIN, error(/^NOAUTH/)]);
  });
});

it('reports the increments of a short pipeline as not applied on a node that is cut off', {
  tags: 'slow',
}, async () => {
  const { client, keysOn, cutOff } = await start();
  cutOff(60_000);
  expect(await client.run(`incr ${keysOn(1)[0]}`, `incr ${keysOn(2)[0]}`)).toEqual([TRY_AGAIN, TRY_AGAIN]);
});

it('lets no write follow one of the same key that may still arrive', async () => {
  const { kv, client } = await start();
  vi.spyOn(kv, 'execute').mockImplementationOnce((_request, _context, done) =>
    done({ kind: 'failed', error: { code: 'outcome_unknown', detail: '' } }),
  );
  const replies = await client.run('set k 1', 'client id', 'set k 2', 'set other 2', 'flushdb', 'flushall');
  expect(replies).toEqual([error(/^ERR outcome unknown/), 1, TRY_AGAIN, OK, TRY_AGAIN, TRY_AGAIN]);
  expect(await client.call('set k 3')).toEqual(OK);
});

describe('the time limit', { tags: 'slow' }, () => {
  it.each([
    ['get #', 10_000],
    ['set # 1', 3_000],
    ['mget # other; unwatch', 20],
    ['multi; incr #; select 0; exec', 20],
    ['watch #; dbsize; scan 0; keys *; flushdb', 3],
    ['subscribe __keyspace@0__:#', 12],
  ])('holds for "%s" %d times on a node that is cut off', async (pipeline, count) => {
    const { cutOff, run } = await start();
    cutOff(200_000);
    const { replies, ms } = await run(times(count, (i) => pipeline.replace('#', `k${i}`).split('; ')).flat());
    expect(replies).toContainEqual(FAILED);
    expect(ms).toBeLessThan(LIMIT_MS);
  });

  it.each(['append k x', 'mset k 1 other 1'])('is that of each connection that queues with "%s"', async (command) => {
    const { cluster, cutOff, timed } = await start();
    cutOff(200_000);
    await cluster.settle(sleep(cluster, 6_000));
    const all = times(6, (i) => sleep(cluster, 1_100 * i).then(() => timed([command, command])));
    for (const { replies, ms } of await cluster.settle(Promise.all(all), 200_000)) {
      expect(replies).toEqual([FAILED, FAILED]);
      expect(JSON.stringify(replies)).not.toContain('kept changing');
      expect(ms).toBeGreaterThan(7_500);
      expect(ms).toBeLessThan(LIMIT_MS);
    }
  });

  it.each(['incr #', 'set # 1', 'get #'])('leaves "%s" time on a healthy shard', async (command) => {
    const { cluster, keysOn, run } = await start({ nodes: 6, shards: 2 });
    const { maps } = cluster.node('n1');
    const keys = [keysOn(2)[0]!, keysOn(1)[0]!];
    await run([`del ${keys.join(' ')}`]);
    for (const id of maps.replicasOf(1)) if (!maps.replicasOf(2).includes(id)) cluster.kill(id);
    const node = maps.replicasOf(2)[0]!;
    await cluster.until(() => cluster.node(node).kv.unreachableShards().length > 0, 'an unreachable shard');
    const { replies, ms } = await run(
      times(3_000, (i) => command.replace('#', keys[i % 2]!)),
      node,
    );
    expect(replies.filter((_, i) => i % 2 === 0)).not.toContainEqual(error(/./));
    expect(replies.filter((_, i) => i % 2 === 1)).toEqual(times(1_500, () => FAILED));
    expect(ms).toBeLessThan(LIMIT_MS);
  });

  it('is exceeded by one short attempt if reachable shards do not respond', async () => {
    const { cluster, kv, run } = await start();
    vi.spyOn(kv, 'execute').mockImplementation((_request, { timeoutMs }, done) => {
      cluster.scheduler.after(timeoutMs, () => done({ kind: 'failed', error: { code: 'unavailable', detail: '' } }));
    });
    const { replies, ms } = await run(times(10, (i) => [`get k${i}`, 'unwatch']).flat());
    expect(replies).toEqual(times(10, () => [TRY_AGAIN, OK]).flat());
    expect(ms).toBeLessThan(LIMIT_MS + 1_000);
  });

  it('does not fail a slow pipeline, even if it meets a short outage late', async () => {
    const { cluster, kv, cutOff, run } = await start();
    const execute = kv.execute.bind(kv);
    vi.spyOn(kv, 'execute').mockImplementation(
      (...args) => void cluster.scheduler.after(1_500, () => execute(...args)),
    );
    cluster.scheduler.after(12_000, () => cutOff(5_000));
    const { replies } = await run(times(15, () => ['incr k', 'unwatch']).flat());
    expect(replies).toEqual(times(15, (i) => [i + 1, OK]).flat());
  });
});
