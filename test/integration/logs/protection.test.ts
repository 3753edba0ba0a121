/** No write changes an entry or sets a counter back, on any path, also in the logs of feature level 5. */

import { expect, test } from 'vitest';
import { LEVEL_5 } from '../../../src/shardctrl/index.ts';
import { simulate, TappedClient } from '../client/tapped-client.ts';
import { error, start as startRedis } from '../redis/helpers.ts';
import { keyOn } from '../txn/helpers.ts';
import { entry, fill, keysOf, LOG, PROTECTED, send, upgrade, upTo, valuesOf } from './helpers.ts';

type Scene = Parameters<Parameters<typeof simulate>[0]>[0];

/** The log must have the entries 2 and 3. */
async function expectProtected({ client, cluster }: Scene) {
  const lease = await client.grantLease({ ttl: '1h' });
  // Each shard is the home of one of these transactions, and the log's shard is a participant in the other.
  const others = [1, 2].map((shard) => keyOn(cluster, shard, 'a'));
  for (const key of [LOG, entry(1), entry(2), entry(4), entry(99)]) {
    const wide = client.txn().put(key, '1').put(others[0]!, '').put(others[1]!, '');
    for (const number of upTo(120)) wide.get(`a${number}`);
    const writes = {
      put: () => client.put(key, '1'),
      incr: () => client.incr(key),
      touch: () => client.touch(key, '1s'),
      'leased put': () => client.put(key, '1', { lease }),
      lock: () => client.tryLock(key),
      transaction: () => client.txn().put(key, '1').commit(),
      'with shard 1': () => client.txn().put(others[0]!, '').put(key, '1').commit(),
      'with shard 2': () => client.txn().put(others[1]!, '').incr(key).commit(),
      'failure branch': () =>
        client
          .txn()
          .ifExists(others[0]!)
          .ifExists(others[1]!)
          .else((branch) => branch.put(key, '1'))
          .commit(),
      wide: () => wide.commit(),
      ...(key === LOG
        ? {
            delete: () => client.delete(key),
            'delete with both shards': () => client.txn().delete(others[0]!).delete(others[1]!).delete(key).commit(),
          }
        : { append: () => client.log(key).append('1') }),
    };
    for (const [name, write] of Object.entries(writes))
      await expect(write(), `${name} of ${key}`).rejects.toMatchObject(PROTECTED);
  }
  await expect(client.log(`${LOG}/.consumers/c`).append('')).rejects.toMatchObject(PROTECTED);
  expect(await keysOf(client, 'a')).toEqual([]);
  // A branch that is not taken does no harm, and neither does a key that only lies near the entries.
  const unused = client.txn().ifAbsent(others[0]!).put(others[0]!, '').put(others[1]!, '');
  expect(await unused.else((branch) => branch.delete(LOG)).commit()).toMatchObject({ succeeded: true });
  await client.put(`${entry(2)}/reply`, '');
  expect(await valuesOf(client.log(LOG))).toEqual(['2', '3']);
  await client.revokeLease(lease);
}

test('refuses every write to a counter, to an entry and to a position without an entry', () =>
  simulate(async (scene) => {
    await fill(scene.client, 3);
    await scene.client.delete(entry(1));
    await expectProtected(scene);
    expect(await scene.client.log(LOG).append('4')).toMatchObject({ position: '4' });
  }));

test('protects the logs of level 5 once the cluster is upgraded', { tags: 'slow' }, () =>
  simulate(
    async (scene) => {
      const { client } = scene;
      const [emptied, trimmed, expired] = ['{emptied}', '{trimmed}', '{expired}'];
      for (const log of [LOG, emptied, trimmed]) await fill(client, 3, log);
      await client.delete(entry(1));
      await client.log(expired).append('1', { ttl: '30s' });
      await client.put('{expiring}', '5', { ttl: '1h' });
      await client.log('{expiring}').append('6');
      // This only resembles a log: the counter and the last key were not written together.
      await client.incr('{own}');
      await client.put(entry(1, '{own}'), '');
      const [, second] = await Array.fromAsync(client.log(trimmed).read());
      expect(second).toMatchObject({ cursor: '2-0', appendedAt: null });
      await upgrade(scene);
      await expectProtected(scene);
      await expect(client.incr('{expiring}')).rejects.toMatchObject(PROTECTED);
      expect(await client.incr('{own}')).toMatchObject({ value: 2n });
      await expect(client.deletePrefix(emptied)).rejects.toMatchObject(PROTECTED);
      expect(await client.log(trimmed).trim(4)).toBe(3);
      for (const log of [emptied, trimmed]) {
        await expect(client.delete(log)).rejects.toMatchObject(PROTECTED);
        expect(await client.log(log).append('4')).toMatchObject({ position: '4' });
      }
      while ((await client.log(expired).info()).first !== null) await scene.sleep(1_000);
      // The row of an expired entry is removed a moment later.
      await scene.sleep(5_000);
      await expect(client.delete(expired)).rejects.toMatchObject(PROTECTED);
      await client.log(LOG).append('4');
      expect(await valuesOf(client.log(LOG), second!.cursor)).toEqual(['3', '4']);
    },
    { level: LEVEL_5 },
  ),
);

test('takes the expiry and the lease from a key that becomes a counter', () =>
  simulate(async ({ client, sleep }) => {
    const lease = await client.grantLease({ ttl: '1h' });
    await client.put('{a}', '10', { ttl: '1s' });
    await client.put('{b}', '10', { lease });
    for (const log of ['{a}', '{b}']) await client.log(log).append('');
    await client.revokeLease(lease);
    await sleep(3_000);
    for (const log of ['{a}', '{b}']) expect(await client.log(log).append('')).toMatchObject({ position: '12' });
  }));

test('keeps a log usable when its prefix is deleted beside a writer', () =>
  simulate(async ({ client, other }) => {
    await fill(client, 1_500);
    const appending = (async () => {
      const positions = [];
      for (const _ of upTo(20)) positions.push(Number((await other.log(LOG).append('')).position));
      return positions;
    })();
    await expect(client.deletePrefix(LOG)).rejects.toMatchObject(PROTECTED);
    expect(await appending).toEqual(upTo(20).map((number) => 1_500 + number));
    expect(Number((await client.log(LOG).info()).first ?? Number.POSITIVE_INFINITY)).toBeGreaterThan(1_500);
  }));

test('deletes a range with many counters without reading them again for each request', { tags: 'slow' }, () =>
  simulate(async ({ client, cluster }) => {
    const logs = upTo(1_500).map((number) => `{many}/${String(number).padStart(4, '0')}`);
    await client.batch(logs.map((key) => ({ op: 'append', key, value: '' }) as const));
    const target = `/v1/kv?prefix=${encodeURIComponent('{many}')}`;
    const first = await send(cluster, `DELETE ${target}`);
    expect(first).toMatchObject({ deleted: 500, more: true });
    await client.put(`${logs[0]}!`, 'behind the cursor');
    expect(await send(cluster, `DELETE ${target}&cursor=${first.cursor}`)).toMatchObject({ deleted: 500 });
    expect(await client.get(`${logs[0]}!`)).not.toBeNull();
    expect(await send(cluster, `DELETE ${target}x&cursor=${first.cursor}`)).toMatchObject({ status: 400 });
    await expect(client.deletePrefix('{many}')).rejects.toMatchObject(PROTECTED);
    expect(await keysOf(client)).toEqual(logs);
  }),
);

test('deletes the entries and consumers of a log, ends beside a writer, and continues the numbering', () =>
  simulate(async ({ client, other, tap }) => {
    const log = client.log(LOG);
    await fill(client, 1_200);
    await fill(client, 1, `${LOG}/nested`);
    await log.consume('c', () => {}, { after: 1_199, follow: false });
    tap.intercept = (_, forward) => forward().finally(() => other.log(LOG).append('late'));
    expect(await log.delete()).toBe(1_200);
    tap.intercept = null;
    expect(await log.info()).toEqual({ first: '1201', last: '1202', consumers: [] });
    expect([await log.delete(), await log.delete()]).toEqual([2, 0]);
    expect(await keysOf(client)).toEqual([LOG, `${LOG}/nested`, entry(1, `${LOG}/nested`)]);
    expect(await log.append('')).toMatchObject({ position: '1203' });
  }));

test('refuses Redis commands on a log, and flushes everything but its counter', async () => {
  const { cluster, client: redis } = await startRedis();
  const { client } = new TappedClient(cluster);
  await cluster.settle(fill(client, 2, `redis/0/${LOG}`));
  for (const line of [
    `set ${LOG} 0`,
    `incr ${LOG}`,
    `del ${LOG}`,
    `expire ${LOG} 1`,
    `append ${entry(1)} x`,
    `rename ${LOG} b`,
  ])
    expect(await redis.call(line), line).toEqual(error(/of (a|the) log/));
  await redis.call('set other 1');
  expect(await redis.call('flushdb')).toEqual(error(/counter of a log/));
  expect(await cluster.settle(keysOf(client, 'redis/'))).toEqual([`redis/0/${LOG}`]);
});

test('deletes entries that have no counter, which block appends', () =>
  simulate(async ({ client }) => {
    for (const position of [1, 2]) await client.put(entry(position), '');
    await expect(client.log(LOG).append('')).rejects.toMatchObject({ code: 'conflict' });
    expect([await client.log(LOG).trim(9), await client.log(LOG).delete()]).toEqual([0, 2]);
    expect(await client.log(LOG).append('')).toMatchObject({ position: '1' });
  }));
