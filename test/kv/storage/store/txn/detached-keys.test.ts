/** The copies of records on which a home evaluates the writes of its participants. */
import { expect, it } from 'vitest';
import { DetachedKey, type DetachedRecords } from '../../../../../src/kv/storage/store/txn/detached-keys.ts';

const KEY = Buffer.from('k');
const VALUE = Buffer.from('v');

it('sees its own writes, and shares them with later handles', () => {
  const records: DetachedRecords = new Map();
  const key = new DetachedKey(records, KEY, 100, 7);
  expect([key.read(), key.revision, key.version, key.delete()]).toEqual([null, null, 0, null]);
  expect(key.put(VALUE, 'a/b', 200, 'x')).toBe(7);
  const record = { value: VALUE, contentType: 'a/b', revision: 7, version: 1, expiresMs: 200, lease: 'x' };
  expect([key.read(), key.open(KEY).read(), key.open(KEY).clockMs]).toEqual([record, record, 100]);
  expect([key.delete(), key.read(), key.open(KEY).read()]).toEqual([7, null, null]);
});

it('treats a record as missing from its expiry time on', () => {
  const records: DetachedRecords = new Map();
  new DetachedKey(records, KEY, 100, 7).put(VALUE, '', 200);
  expect([199, 200].map((clockMs) => new DetachedKey(records, KEY, clockMs).revision)).toEqual([7, null]);
});
