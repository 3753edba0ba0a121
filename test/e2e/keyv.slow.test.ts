/** Uses the adapter through Keyv, against a real cluster. */
import { randomUUID } from 'node:crypto';
import { Keyv } from 'keyv';
import { afterAll, expect, test } from 'vitest';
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
  for await (const [key, value] of keyv.iterator!(keyv.namespace)) entries[key] = value;
  return entries;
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
  expect([await keyv.delete(['a', 'b']), await keyv.delete(['a', 'b'])]).toEqual([true, false]);
  expect(await entriesOf(keyv)).toEqual({ c: 'c' });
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

test('expires entries on the server, and treats a TTL of 0 as none', async () => {
  const keyv = open('ttl');
  for (const [key, ttlMs] of Object.entries({ long: 60_000, short: 50, past: -1, none: 0 }))
    await keyv.set(key, 1, ttlMs);
  expect((await client.get('keyv/ttl/ttl:long'))?.expiresInMs).toBeGreaterThan(0);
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

test('connects by itself if given options, and leaves a shared client open', async () => {
  const own = new Keyv(new KeyvQuorate({ endpoints: cluster.endpoints }), { namespace: 'own' });
  await own.set('k', 1);
  await Promise.all([own.disconnect(), open().disconnect()]);
  expect(await open('own').get('k')).toBe(1);
});
