import { describe, expect, it } from 'vitest';
import { IdempotencyFilter } from '../../../../../src/kv/storage/store/state/idempotency-filter.ts';

const MINUTE_MS = 60_000;
const KEY = Buffer.from('counter');
const numbers = (count: number, first = 0): number[] => Array.from({ length: count }, (_, i) => first + i);

/** The share of unused idempotency keys that would cost a lookup. They closely resemble the used ones. */
const falsePositives = (filter: IdempotencyFilter): number =>
  numbers(20_000, 1e9).filter((i) => filter.mayContain(KEY, `token-${i}`)).length / 20_000;

/** Adds records at a steady rate, and removes each `keptMinutes` later. Calls `check` every minute. */
function run(filter: IdempotencyFilter, perMinute: number, minutes: number, check: (stored: number[]) => void): void {
  const keptMinutes = 15;
  const expiresMs = (i: number): number => (i / perMinute) * MINUTE_MS;
  for (let minute = 0; minute < minutes; minute++) {
    for (const i of numbers(perMinute, minute * perMinute)) filter.add(KEY, `token-${i}`, expiresMs(i));
    const gone = minute - keptMinutes;
    if (gone >= 0) for (const i of numbers(perMinute, gone * perMinute)) filter.remove(expiresMs(i));
    const first = Math.max(0, gone + 1) * perMinute;
    check(numbers((minute + 1) * perMinute - first, first));
  }
}

const missed = (filter: IdempotencyFilter, stored: number[]): number[] =>
  stored.filter((i) => !filter.mayContain(KEY, `token-${i}`));

describe('IdempotencyFilter', () => {
  it('has no false negatives, under 1 % false positives and a bounded size over time', { tags: 'slow' }, () => {
    const filter = new IdempotencyFilter();
    run(filter, 2_000, 45, (stored) => {
      expect(missed(filter, stored)).toEqual([]);
      expect(falsePositives(filter)).toBeLessThan(0.01);
      expect(filter.bytes).toBeLessThan(10 * stored.length + 16_384);
      expect(filter.needsRebuild(stored.length)).toBe(false);
    });
  });

  it('keeps its false positives low through a sudden burst', { tags: 'slow' }, () => {
    const filter = new IdempotencyFilter();
    for (const i of numbers(300_000)) filter.add(Buffer.from(`key-${i}`), 'same token', 0);
    expect(falsePositives(filter)).toBeLessThan(0.01);
  });

  it('accepts somewhat more false positives instead of exceeding its memory', { tags: 'slow' }, () => {
    const maxBytes = 110_000;
    const filter: IdempotencyFilter = new IdempotencyFilter(() => maxBytes - filter.bytes);
    run(filter, 4_000, 25, (stored) => {
      expect(missed(filter, stored)).toEqual([]);
      expect(falsePositives(filter)).toBeLessThan(0.3);
    });
    // A bucket always gets the smallest Bloom filter.
    expect(filter.bytes).toBeLessThan(maxBytes + 10 * 2_048);
  });

  it('frees its memory with the last record', () => {
    const filter = new IdempotencyFilter();
    filter.add(KEY, 'a', 5);
    expect(filter.earliestMs).toBe(5);
    filter.remove(5);
    expect([filter.bytes, filter.earliestMs, filter.mayContain(KEY, 'a')]).toEqual([0, Infinity, false]);
  });

  it('rules out nothing between an open and the end of the rebuild', () => {
    const filter = new IdempotencyFilter();
    filter.invalidate();
    filter.beginRebuild();
    expect([filter.mayContain(KEY, 'unused'), filter.needsRebuild(0)]).toEqual([true, true]);
    filter.endRebuild();
    expect([filter.mayContain(KEY, 'unused'), filter.needsRebuild(0)]).toEqual([false, false]);
  });

  it('keeps a bucket whose count passes through zero during a rebuild', () => {
    const filter = new IdempotencyFilter();
    for (const idempotencyKey of ['old', 'kept']) filter.add(KEY, idempotencyKey, 1);
    filter.beginRebuild();
    filter.add(KEY, 'new', 1);
    filter.remove(1);
    expect(['new', 'kept'].map((idempotencyKey) => filter.mayContain(KEY, idempotencyKey))).toEqual([true, true]);
    for (const idempotencyKey of ['old', 'kept']) filter.add(KEY, idempotencyKey, 1);
    filter.endRebuild();
    expect(filter.needsRebuild(2)).toBe(false);
  });
});
