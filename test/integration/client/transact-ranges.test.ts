/** Ranges in `transact()` and `txn()`, on a simulated cluster. */
import { expect, test } from 'vitest';
import type { QuorateClient, TransactListOptions, TransactScope } from '../../../src/kv/client/index.ts';
import { simulate } from './tapped-client.ts';

const upTo = (length: number): number[] => Array.from({ length }, (_, index) => index);
const putAll = (client: QuorateClient, keys: string[]) => Promise.all(keys.map((key) => client.put(key, '1')));
const textOf = (items: readonly { key: Buffer; value: Buffer | null }[]): string =>
  items.map(({ key, value }) => `${key}=${value}`).join(' ');

test('runs again only if the part of a range that it read has changed', () =>
  simulate(async ({ client, other }) => {
    const cases: [TransactListOptions, string, number][] = [
      [{}, 'r/c', 2],
      [{}, 'r/d', 2],
      [{}, 's', 1],
      [{ limit: 2 }, 'r/c', 2],
      [{ limit: 2 }, 'r/e', 1],
      [{ limit: 1, reverse: true }, 'r/g', 2],
      [{ limit: 1, reverse: true }, 'r/e', 1],
      [{ start: 'r/c', end: 'r/e' }, 'r/e', 1],
      [{ start: 'r/z', end: 'r/a' }, 'r/e', 1],
    ];
    for (const method of ['list', 'count'] as const) {
      for (const [options, changed, expected] of cases) {
        await client
          .txn()
          .put('r/b', '')
          .put('r/d', '')
          .put('r/f', '')
          .delete('r/c')
          .delete('r/e')
          .delete('r/g')
          .commit();
        let runs = 0;
        await client.transact(async (tx) => {
          await tx[method]({ prefix: 'r/', ...options });
          if (runs++ === 0) await other.put(changed, '');
          tx.put('result', '');
        });
        expect([method, options, changed, runs]).toEqual([method, options, changed, expected]);
      }
    }
  }));

test('lists and counts what its writes then leave in the store', () =>
  simulate(async ({ client, cluster }) => {
    const random = cluster.random.fork('writes');
    const below = (limit: number): number => Math.floor(random.next() * limit);
    const anyKey = (): string => `{t}/${below(8)}`;
    const writes = [
      (tx: TransactScope) => tx.put(anyKey(), `${below(100)}`),
      (tx: TransactScope) => tx.put(anyKey(), '7', { ttl: 'keep' }),
      (tx: TransactScope) => tx.delete(anyKey()),
      (tx: TransactScope) => tx.delete(anyKey()),
      (tx: TransactScope) => tx.incr(anyKey()),
      (tx: TransactScope) => tx.touch(anyKey(), '1h'),
      (tx: TransactScope) => tx.append('{t}/4log', `${below(100)}`),
    ];
    for (let round = 0; round < 60; round++) {
      const range = { prefix: '{t}/', start: below(2) ? anyKey() : '', end: below(3) ? '' : anyKey() };
      const options = { ...range, limit: below(6) || undefined, reverse: below(2) === 0, keysOnly: below(3) === 0 };
      const [items, count] = await client.transact(async (tx) => {
        for (const _ of upTo(below(7))) writes[below(writes.length)]!(tx);
        return Promise.all([tx.list(options), tx.count(options)]);
      });
      const stored = (await client.listPage(options)).items;
      expect([textOf(items), count]).toEqual([textOf(stored), stored.length]);
      const expiring = (item: { expiresInMs: number | null }) => item.expiresInMs !== null;
      expect(items.map(expiring)).toEqual(stored.map(expiring));
    }
  }));

test('keeps the expiry of a listed key, and ignores writes made after the call', () =>
  simulate(async ({ client }) => {
    const { revision } = await client.putJson('r/a', 1, { ttl: '1h' });
    await client.transact(async (tx) => {
      const listing = tx.listJson<number>({ prefix: 'r/' });
      tx.put('r/b', 'later');
      expect(await listing).toMatchObject([{ value: 1, revision }]);
      tx.putJson('r/a', 2);
      expect(await tx.list({ prefix: 'r/' })).toMatchObject([{ revision: null }, { expiresInMs: null }]);
    });
    expect((await client.get('r/a'))?.expiresInMs).toBeGreaterThan(0);
  }));

test('validates a function that only reads, unless it read one page', () =>
  simulate(async ({ client, other, tap }) => {
    await client.put('a/1', '');
    let runs = 0;
    const total = await client.transact(async (tx) => {
      const first = await tx.count({ prefix: 'a/' });
      if (runs++ === 0) await other.txn().delete('a/1').put('b/1', '').commit();
      return first + (await tx.count({ prefix: 'b/' }));
    });
    expect([total, runs]).toEqual([1, 2]);
    tap.sent.length = 0;
    await client.transact((tx) => tx.list({ prefix: 'b/' }));
    expect(tap.sent).toHaveLength(1);
  }));

test('checks every page of a long range', { tags: 'slow' }, () =>
  simulate(async ({ client, other }) => {
    await putAll(
      client,
      upTo(2_100).map((index) => `r/${1000 + index}`),
    );
    const changes = ['r/0', 'r/1999x', 'r/9'];
    const length = await client.transact(async (tx) => {
      const items = await tx.list({ prefix: 'r/' });
      if (changes.length > 0) await other.put(changes.pop()!, '');
      return items.length;
    });
    expect(length).toBe(2_103);
  }),
);

test('takes the head of a log and appends to it without conflicting with other appends', () =>
  simulate(async ({ client, other }) => {
    for (const value of ['a', 'b']) await client.log('{q}').append(value);
    let runs = 0;
    await client.transact(async (tx) => {
      tx.append('{q}', 'again');
      const [head] = await tx.list({ prefix: '{q}/', limit: 1 });
      tx.delete(head!.key);
      if (runs++ === 0) await other.log('{q}').append('c');
    });
    expect([runs, await client.count({ prefix: '{q}/' })]).toEqual([1, 3]);
  }));

test.each([
  ['one range', 'r/', () => ({})],
  ['one range with a hash tag', '{r}/', () => ({})],
  ['overlapping ranges', '{r}/', (call: number) => ({ start: `{r}/!${call}` })],
])('takes turns on %s', { tags: 'slow' }, (_, prefix, bounds) =>
  simulate(async ({ client }) => {
    let runs = 0;
    const insert = (call: number) =>
      client.transact(async (tx) => {
        runs++;
        const count = await tx.count({ prefix, ...bounds(call) });
        tx.put(`${prefix}${call}`, '');
        return count;
      });
    expect((await Promise.all(upTo(64).map(insert))).sort((a, b) => a - b)).toEqual(upTo(64));
    expect(runs).toBeLessThan(3 * 64);
  }),
);

test('names the limit that its ranges exceed, and rejects options that it would not check', () =>
  simulate(async ({ client, tap }) => {
    const countMany = (ranges: number) =>
      client.transact((tx) =>
        Promise.all(upTo(ranges + 9).map((index) => tx.count({ prefix: `{r}/${index % ranges}` }))),
      );
    await countMany(128);
    await expect(countMany(129)).rejects.toThrow('at most 128 pages');
    tap.interceptOnce(async (_, forward) => ({
      ...(await forward()),
      body: Buffer.from('{"count":100001,"fingerprint":""}'),
    }));
    await expect(countMany(1)).rejects.toThrow('at most 100000 keys');
    const list = (options: object) => client.transact((tx) => tx.list(options));
    await expect(list({ consistency: 'stale' })).rejects.toThrow('unknown option');
    await expect(list({ limit: 0 })).rejects.toThrow('positive integer');
  }));

test('compares ranges and fingerprints in txn()', () =>
  simulate(async ({ client }) => {
    const prefix = Buffer.of(0xff, 1);
    const create = () =>
      client
        .txn()
        .ifEmpty({ prefix })
        .put(Buffer.of(0xff, 1, 2), '')
        .commit();
    const page = await client.listPage({ prefix, fingerprint: true });
    const holds = async () => [
      (await client.txn().ifFingerprint(page.fingerprint).commit()).succeeded,
      (await client.txn().ifNotEmpty({ start: prefix }).commit()).succeeded,
    ];
    expect(await holds()).toEqual([true, false]);
    expect((await Promise.all([create(), create()])).filter(({ succeeded }) => succeeded)).toHaveLength(1);
    expect(await holds()).toEqual([false, true]);
    expect(() => client.txn().ifEmpty({})).toThrow('expected prefix, start or end');
    expect(() => client.txn().ifFingerprint(undefined)).toThrow('fingerprint: true');
    expect(() => client.txn().else((txn) => txn.ifEmpty({ prefix }))).toThrow('only operations');
  }));
