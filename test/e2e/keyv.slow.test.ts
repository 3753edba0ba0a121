/** Uses the adapter through Keyv, against a real cluster. */
import { randomUUID } from 'node:crypto';
import { Keyv } from 'keyv';
import { Keyv as Keyv5 } from 'keyv-5';
import { afterAll, describe, expect, test } from 'vitest';
import { KeyvQuorate, QuorateClient } from '../../src/kv/client/index.ts';
import { startCluster } from './support/embedded.ts';

const cluster = await startCluster();
const client = new QuorateClient({ endpoints: cluster.endpoints });
afterAll(() => {
  client.close();
  return cluster.close();
});

const open = (namespace: string = randomUUID()) => new Keyv(new KeyvQuorate(client), { namespace });

async function entriesOf(keyv: Keyv): Promise<Record<string, unknown>> {
  const entries: Record<string, unknown> = {};
  for await (const [key, value] of keyv.iterator()) entries[key] = value;
  return entries;
}

async function expectTtl(key: string, ttlMs: number): Promise<void> {
  expect((await client.get(key))!.expiresInMs! / ttlMs).toBeCloseTo(1, 0);
}

test('sets, overwrites and deletes a key', async () => {
  const keyv = open();
  expect([await keyv.get('k'), await keyv.has('k'), await keyv.delete('k')]).toEqual([undefined, false, false]);
  expect([await keyv.set('k', 'old'), await keyv.set('k', 'new')]).toEqual([true, true]);
  expect([await keyv.get('k'), await keyv.has('k'), await keyv.delete('k')]).toEqual(['new', true, true]);
  expect(await keyv.get('k')).toBeUndefined();
});

test('gets and deletes several keys at once', async () => {
  const keyv = open();
  for (const key of ['a', 'b', 'c']) await keyv.set(key, key);
  expect(await keyv.get(['c', 'missing', 'a'])).toEqual(['c', undefined, 'a']);
  expect([await keyv.delete(['a', 'b']), await keyv.delete(['a', 'b'])]).toEqual([
    [true, true],
    [false, false],
  ]);
  expect(await entriesOf(keyv)).toEqual({ c: 'c' });
});

test('sets 5,000 keys at once, and keeps the last of several values for one key', async () => {
  const keyv = open('many');
  const keys = Array.from({ length: 5_000 }, (_, i) => `k${i}`);
  const entries = [...keys.map(() => 'k0'), ...keys].map((key, i) => ({ key, value: i, ttl: 600_000 }));
  expect(await keyv.setMany(entries)).toEqual(entries.map(() => true));
  expect(await keyv.getMany(keys)).toEqual(keys.map((_, i) => keys.length + i));
  await expectTtl('keyv/many/many:k1', 600_000);
});

test.each([true, false])('tells which keys exist, with checkExpired: %s', async (checkExpired) => {
  const keyv = new Keyv(new KeyvQuorate(client), { namespace: randomUUID(), checkExpired });
  await keyv.setMany(['a', 'past'].map((key) => ({ key, value: 1 })));
  await keyv.setRaw('past', { value: 2, expires: Date.now() - 1 });
  expect([await keyv.has('a'), await keyv.hasMany(['past', 'a', 'b'])]).toEqual([true, [false, true, false]]);
});

test('rejects if a call fails', async () => {
  const [keyv, key] = [open(), 'k'.repeat(100_000)];
  for (const call of [() => keyv.set(key, 1), () => keyv.getMany([key]), () => keyv.deleteMany([key])])
    await expect(call()).rejects.toThrow(/key/);
});

test.each([false, null, 0, '', `'"\\é😀`, Buffer.of(0, 255), { list: [1], bytes: Buffer.of(1) }])(
  'returns the value %j unchanged',
  async (value) => {
    const keyv = open();
    await keyv.set('k', value);
    expect(await keyv.get('k')).toEqual(value);
  },
);

test.each([`'"`, 'a//../b', '%2F?#', 'é 😀'])('accepts the key %s', async (key) => {
  const keyv = open();
  await keyv.set(key, 1);
  expect([await keyv.get(key), await entriesOf(keyv)]).toEqual([1, { [key]: 1 }]);
});

test('expires entries on the server', async () => {
  const keyv = open('ttl');
  for (const [key, ttlMs] of Object.entries({ long: 600_000, short: 50, past: -1, zero: 0, none: undefined }))
    await keyv.set(key, 1, ttlMs);
  await expectTtl('keyv/ttl/ttl:long', 600_000);
  await expect.poll(() => client.get('keyv/ttl/ttl:short'), { timeout: 10_000 }).toBeNull();
  expect(await entriesOf(keyv)).toEqual({ long: 1, none: 1 });
});

test('keeps namespaces apart, even if one name begins with the other', async () => {
  const [outer, inner] = [open('a'), open('a/b')];
  for (const key of ['k', 'l']) await Promise.all([outer.set(key, 'outer'), inner.set(key, 'inner')]);
  await outer.delete('l');
  expect(await entriesOf(outer)).toEqual({ k: 'outer' });
  await outer.clear();
  expect([await entriesOf(outer), await entriesOf(inner)]).toEqual([{}, { k: 'inner', l: 'inner' }]);
});

test('iterates with keys that name their own entries', async () => {
  const keyv = open('twice');
  await keyv.setMany([
    { key: 'k', value: 1 },
    { key: 'twice:twice:k', value: 2 },
  ]);
  expect(await entriesOf(keyv)).toEqual({ k: 1, 'twice:twice:k': 2 });
});

test('connects by itself if given options, and leaves a shared client open', async () => {
  const own = new Keyv(new KeyvQuorate({ endpoints: cluster.endpoints }), { namespace: 'own' });
  await own.set('k', 1);
  await Promise.all([own.disconnect(), open().disconnect()]);
  expect(await open('own').get('k')).toBe(1);
});

// Libraries such as cache-manager 7 bring their own Keyv 5.
describe('with Keyv 5', () => {
  const storedIn = async (prefix: string): Promise<string[]> =>
    (await Array.fromAsync(client.list({ prefix }))).map(({ key }) => `${key}`);

  test.each([
    [{}, 'keyv/keyv/keyv:'],
    [{ namespace: 'pages' }, 'keyv/pages/pages:'],
    [{ namespace: 'x/y:z' }, 'keyv/x%2Fy%3Az/x/y:z:'],
    [{ namespace: '' }, 'keyv//'],
  ])('shares the entries of %j with Keyv 6', async (options, prefix) => {
    const [old, current] = [new Keyv5(new KeyvQuorate(client), options), new Keyv(new KeyvQuorate(client), options)];
    const value = { text: ':é', bytes: Buffer.of(0, 255) };
    await old.setMany([{ key: 'a:1', value, ttl: 600_000 }]);
    await current.set('b', value, 600_000);
    expect(await storedIn(prefix)).toEqual([`${prefix}a:1`, `${prefix}b`]);
    for (const key of ['a:1', 'b']) await expectTtl(prefix + key, 600_000);
    expect([await old.get('b'), await entriesOf(current)]).toEqual([value, { 'a:1': value, b: value }]);
    await current.clear();
    expect(await storedIn(prefix)).toEqual([]);
  });

  test('reads a key that begins with its namespace through Keyv 6', async () => {
    await new Keyv5(new KeyvQuorate(client), { namespace: 'user' }).set('user:1', 'ada');
    expect([await open('user').get('user:1'), await storedIn('keyv/user/')]).toEqual(['ada', ['keyv/user/user:1']]);
  });

  test.each([true, false])('returns the results of Keyv 5, with useKeyPrefix: %s', async (useKeyPrefix) => {
    const namespace = randomUUID();
    const keyv = new Keyv5({ store: new KeyvQuorate(client), namespace, useKeyPrefix });
    for (const [key, ttlMs] of Object.entries({ a: 0, b: 60_000, past: -1 })) await keyv.set(key, key, ttlMs);
    expect(await keyv.hasMany(['a', 'b', 'past'])).toEqual([true, true, false]);
    expect([await keyv.delete(['b']), await keyv.delete(['b'])]).toEqual([true, false]);
    expect(await Array.fromAsync(keyv.iterator!(namespace))).toEqual([['a', 'a']]);
    expect(await storedIn(`keyv/${namespace}/`)).toEqual([`keyv/${namespace}/${useKeyPrefix ? `${namespace}:` : ''}a`]);
  });
});
