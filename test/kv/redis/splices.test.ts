/** What a change to a stored value encodes again, and what it sends. */
import * as fc from 'fast-check';
import { expect, it, vi } from 'vitest';
import { encodeItems } from '../../../src/kv/api/format/collection-codec.ts';
import {
  type Budget,
  decodeCollection,
  encodeCollection,
  type Hash,
} from '../../../src/kv/redis/keyspace/collection.ts';
import { KEPT_EXPIRY } from '../../../src/kv/redis/keyspace/workspace.ts';
import { spliceOf } from '../../../src/kv/redis/steps/splices.ts';

const BUDGET: Budget = { valueBytes: 1_000, charge() {}, progress() {} };

it('finds a splice that yields the new value, and is no longer than the change', async () => {
  const text = (minLength: number) => fc.string({ unit: fc.constantFrom('a', '\xff'), minLength, maxLength: 40 });
  await fc.assert(
    fc.property(text(16), text(0), text(0), text(16), (head, removed, added, tail) => {
      const [old, value] = [head + removed + tail, head + added + tail];
      const stored = { value: old, bytes: old.length, contentType: 'a/b', revision: 1, expiresAtMs: null };
      const write = { kind: 'put', name: 'k', value, contentType: 'a/b', expiry: KEPT_EXPIRY } as const;
      const { headBytes, middle, tailBytes } = spliceOf(write, stored)!;
      const inserted = Buffer.from(middle).toString('latin1');
      expect(old.slice(0, headBytes) + inserted + old.slice(old.length - tailBytes)).toBe(value);
      expect(headBytes + tailBytes).toBeLessThanOrEqual(old.length);
      expect(inserted.length).toBeLessThanOrEqual(added.length);
    }),
  );
});

it.each([
  ['hash', 'a 1', 'b 2 c 3', 'a 1 b 2 c 3', false],
  ['set', 'a', 'b c', 'a b c', false],
  ['hash', 'a 1', 'b 2 a 3', 'a 3 b 2', true],
  ['set', 'a b', 'c a', 'a b c', true],
  ['hash', 'a 1 a 2', 'b 3', 'a 2 b 3', true],
] as const)('adds to the %s "%s" the items "%s"', (type, stored, added, expected, encodesAll) => {
  const hash = decodeCollection('k', encodeItems(stored.split(' ')), type) as Hash;
  const flatten = vi.spyOn(hash, 'flatten');
  hash.add(BUDGET, added.split(' '));
  expect(encodeCollection('k', hash)).toBe(encodeItems(expected.split(' ')));
  expect(flatten.mock.calls.length > 0).toBe(encodesAll);
});
