/** Tests the node-wide row cache. */
import assert from 'node:assert/strict';
import fc from 'fast-check';
import { expect, it } from 'vitest';
import { RowCache } from '../../../../src/raft/runtime/apply/row-cache.js';

const key = (name: string): Buffer => Buffer.from(name);

it('caches exact bytes and absent rows', () => {
  const rows = new RowCache(10_000).scope();
  const name = rows.nameOf(key('a'));
  expect(rows.get(name)).toBeUndefined();
  const bytes = Buffer.from(Array.from({ length: 256 }, (_, i) => i));
  rows.fill(name, bytes);
  expect(rows.get(name)).toEqual(bytes);
  rows.update(name, Buffer.alloc(0));
  expect(rows.get(name)).toEqual(Buffer.alloc(0));
  rows.update(name, null);
  expect(rows.get(name)).toBeNull();
});

it('does not cache rows that are only written', () => {
  const rows = new RowCache(10_000).scope();
  rows.update(rows.nameOf(key('a')), key('1'));
  expect(rows.get(rows.nameOf(key('a')))).toBeUndefined();
});

it('evicts a row whose new value is too large', () => {
  const rows = new RowCache(1_000_000).scope();
  const name = rows.nameOf(key('a'));
  rows.fill(name, key('1'));
  rows.update(name, Buffer.alloc(100_000));
  expect(rows.get(name)).toBeUndefined();
});

it('isolates scopes', () => {
  const cache = new RowCache(10_000);
  const [one, other] = [cache.scope(), cache.scope()];
  one.fill(one.nameOf(key('a')), key('1'));
  expect(other.get(other.nameOf(key('a')))).toBeUndefined();
});

it('stays within its budget and keeps hot rows', () => {
  const cache = new RowCache(50_000);
  const rows = cache.scope();
  const popular = rows.nameOf(key('popular'));
  rows.fill(popular, key('1'));
  for (let i = 0; i < 10_000; i++) {
    rows.fill(rows.nameOf(key(`row ${i}`)), Buffer.alloc(i % 4_000));
    assert.deepEqual(rows.get(popular), key('1'));
    assert.ok(cache.bytes <= 50_000);
  }
});

it('never returns an outdated value', () => {
  const step = fc.record({
    scope: fc.nat(1),
    key: fc.nat(1),
    kind: fc.constantFrom('get' as const, 'fill' as const, 'update' as const),
    // Same size, different size, deleted, too large to cache, and large enough to evict others.
    value: fc.constantFrom('a', 'b', 'cc', null, 'x'.repeat(5_000), 'y'.repeat(600)),
  });
  fc.assert(
    fc.property(fc.array(step, { maxLength: 60, size: 'max' }), (steps) => {
      const cache = new RowCache(1_500);
      const scopes = [cache.scope(), cache.scope()].map((rows) => ({ rows, truth: new Map<number, string | null>() }));
      for (const { scope, key: number, kind, value } of steps) {
        const { rows, truth } = scopes[scope]!;
        const name = rows.nameOf(key(String(number)));
        if (kind === 'get') {
          const cached = rows.get(name);
          if (cached !== undefined) assert.equal(cached?.toString() ?? null, truth.get(number) ?? null);
        } else if (kind === 'update') {
          truth.set(number, value);
          rows.update(name, value === null ? null : key(value));
        } else {
          // Callers only fill the cache with the current value.
          const now = truth.get(number) ?? null;
          rows.fill(name, now === null ? null : key(now));
        }
      }
      for (const { rows, truth } of scopes) {
        for (const [number, now] of truth) {
          const cached = rows.get(rows.nameOf(key(String(number))));
          if (cached !== undefined) assert.equal(cached?.toString() ?? null, now);
        }
      }
    }),
    { numRuns: 3_000 },
  );
});

it('caches nothing at size 0', () => {
  const rows = new RowCache(0).scope();
  rows.fill(rows.nameOf(key('a')), key('1'));
  expect(rows.get(rows.nameOf(key('a')))).toBeUndefined();
});
