import { expect, it } from 'vitest';
import { encodeRemoval, nameOfPageRecord, revisionOfPageRecord } from '../../../../src/kv/api/format/page-codec.ts';
import { decodeSet, encodeSet, inSets } from '../../../../src/kv/tools/mirror/change-set.ts';
import { newestLast } from '../../../../src/kv/tools/mirror/point-changes.ts';

const PUT = { key: Buffer.from('a/1'), value: Buffer.of(0, 0xff), contentType: 'a/b', expiresAtMs: 5 };

it.each([
  [1_000_000, false],
  [1_000, true],
])('yields the newest record of each key last, with %i bytes of memory', async (maxBytes, readsAgain) => {
  let reads = 0;
  async function* read() {
    reads++;
    for (const revision of [1, 3, 2])
      for (let i = 0; i < 100; i++) yield Buffer.from(encodeRemoval(Buffer.from(`{tag}${i}`), '', revision));
  }
  const last = new Map<string, number>();
  for await (const record of newestLast(read, maxBytes))
    last.set(nameOfPageRecord(record), revisionOfPageRecord(record));
  expect([...last.values()]).toEqual(Array(100).fill(3));
  expect(reads > 1).toBe(readsAgain);
});

it('decodes a staged set, unless it is incomplete or leaves the prefix', () => {
  const changes = [PUT, { key: Buffer.from('a/2'), value: null }];
  const bytes = encodeSet(changes);
  expect(decodeSet(bytes, Buffer.from('a/'))).toEqual(changes);
  expect(decodeSet(bytes, Buffer.from('a/1'))).toBeNull();
  for (let end = 0; end < bytes.length; end++) expect(decodeSet(bytes.subarray(0, end), Buffer.alloc(0))).toBeNull();
});

it('names a value that the destination would reject', async () => {
  await expect(inSets([PUT], 1).next()).rejects.toThrow(
    `"a/1" has 2 bytes, but the destination's limits.value_bytes is 1`,
  );
});

it('decodes the stamps of a staged set, and a set of release 0.7.0', () => {
  const changes = [{ ...PUT, logStamp: 'entry:1:2:3' }, PUT];
  expect(decodeSet(encodeSet(changes), Buffer.alloc(0))).toEqual(changes);
  const released = Buffer.from('H4sIAAAAAAAEA2NmYGBI1DdkZGJgYGD4zwzmJYHYDAwiDhCuEQMATp0nYSUAAAA=', 'base64');
  expect(decodeSet(released, Buffer.alloc(0))).toEqual([PUT, { key: Buffer.from('a/2'), value: null }]);
});
