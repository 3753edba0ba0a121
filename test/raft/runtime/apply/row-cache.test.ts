/** Tests the node-wide row cache. */
import assert from 'node:assert/strict';
import { expect, it } from 'vitest';
import { RowCache } from '../../../../src/raft/runtime/apply/row-cache.ts';
import { SeededRandom } from '../../../../src/seeded-random.ts';

const key = (name: string): Buffer => Buffer.from(name);
const A = key('a');

it('caches exact bytes and absent rows', () => {
  const cache = new RowCache(10_000);
  expect(cache.get(0, A)).toBeUndefined();
  const bytes = Buffer.from(Array.from({ length: 256 }, (_, i) => i));
  cache.fill(0, A, bytes);
  const first = cache.get(0, A);
  for (const value of [key('x'), Buffer.alloc(0), null, bytes]) {
    cache.update(0, A, value);
    expect(cache.get(0, A)).toEqual(value);
  }
  expect(first).toEqual(bytes);
});

it('does not cache rows that are only written', () => {
  const cache = new RowCache(10_000);
  cache.update(0, A, key('1'));
  expect(cache.has(0, A)).toBe(false);
});

it('evicts a row whose new value is too large', () => {
  const cache = new RowCache(10_000);
  cache.fill(0, A, key('1'));
  cache.update(0, A, Buffer.alloc(2_000));
  expect(cache.has(0, A)).toBe(false);
});

it('keeps hot rows, and uses most of its budget for the others', () => {
  const cache = new RowCache(200_000);
  const others = Array.from({ length: 10_000 }, (_, i) => key(`row ${i}`));
  cache.fill(0, A, key('1'));
  for (const other of others) {
    cache.fill(0, other, Buffer.alloc(400));
    assert.deepEqual(cache.get(0, A), key('1'));
  }
  const cachedBytes = 400 * others.filter((other) => cache.has(0, other)).length;
  expect(cachedBytes).toBeGreaterThan(160_000);
  expect(cachedBytes).toBeLessThan(200_000);
});

it("never returns an outdated value or another scope's", () => {
  const random = new SeededRandom(1);
  const cache = new RowCache(2_500);
  const rows = [cache.newScope(), cache.newScope()].flatMap((scope) =>
    Array.from({ length: 15 }, (_, i) => ({ scope, key: key(`${i}`), value: null as Buffer | null })),
  );
  let hits = 0;
  for (let step = 0; step < 50_000; step++) {
    const row = random.pick(rows);
    const cached = cache.get(row.scope, row.key);
    if (cached !== undefined) {
      assert.deepEqual(cached, row.value);
      hits++;
    }
    if (random.chance(0.5)) cache.fill(row.scope, row.key, row.value);
    if (random.chance(0.5)) continue;
    row.value = random.chance(0.1) ? null : Buffer.alloc(random.int(0, 300), step);
    cache.update(row.scope, row.key, row.value);
  }
  expect(hits).toBeGreaterThan(10_000);
});

it('caches nothing at size 0', () => {
  const cache = new RowCache(0);
  cache.fill(0, A, null);
  expect(cache.has(0, A)).toBe(false);
});
