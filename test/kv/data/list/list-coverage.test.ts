import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { ListCoverage } from '../../../../src/kv/data/list/list-coverage.ts';
import type { ListItem, ListPage } from '../../../../src/kv/storage/store/index.ts';
import {
  ALL_SLOTS,
  containsSlot,
  type SlotRanges,
  slotOfKey,
  slotsOf,
  subtractSlots,
} from '../../../../src/shardctrl/index.ts';

const KEYS = Array.from({ length: 60 }, (_, i) => Buffer.from(`k${i.toString(36).padStart(2, '0')}`)).sort(
  Buffer.compare,
);
const itemOf = (key: Buffer, value = 'v'): ListItem => ({
  key,
  value: Buffer.from(value),
  contentType: 'text/plain',
  revision: 1,
  version: 1,
  expiresMs: 0,
});

/** The page of a shard that serves these slots. */
function pageOf(served: SlotRanges, start: Buffer, limit: number, value = 'v'): ListPage {
  const own = KEYS.filter((key) => key.compare(start) >= 0 && containsSlot(served, slotOfKey(key)));
  const next = own.length > limit ? own[limit]! : null;
  return { items: own.slice(0, limit).map((key) => itemOf(key, value)), served, next };
}

const texts = (items: readonly ListItem[]): string[] => items.map(({ key }) => String(key));
const START = Buffer.alloc(0);

describe('ListCoverage', () => {
  it('is complete only when every slot is covered', () => {
    const coverage = new ListCoverage();
    const half: SlotRanges = [[0, 8_191]];
    coverage.add(pageOf(half, START, 100));
    expect([coverage.complete, coverage.missing]).toEqual([false, [[8_192, 16_383]]]);
    coverage.add(pageOf(subtractSlots(ALL_SLOTS, half), START, 100));
    expect(coverage.complete).toBe(true);
    expect(texts(coverage.merge(100, 1e6).items)).toEqual(KEYS.map(String));
  });

  it('takes a migrating slot from the first page that covers it', () => {
    const coverage = new ListCoverage();
    coverage.add(pageOf([[0, 10_000]], START, 100, 'first'));
    coverage.add(pageOf([[5_000, 16_383]], START, 100, 'second'));
    const { items } = coverage.merge(100, 1e6);
    expect(texts(items)).toEqual(KEYS.map(String));
    for (const { key, value } of items) expect(String(value)).toBe(slotOfKey(key) <= 10_000 ? 'first' : 'second');
  });

  it('stops at the item or byte limit, but returns at least one item', () => {
    const coverage = new ListCoverage();
    coverage.add(pageOf(ALL_SLOTS, START, 100));
    const byLimit = coverage.merge(2, 1e6);
    expect([texts(byLimit.items), String(byLimit.next)]).toEqual([KEYS.slice(0, 2).map(String), String(KEYS[2])]);
    const byBytes = coverage.merge(100, 1);
    expect([texts(byBytes.items), String(byBytes.next)]).toEqual([[String(KEYS[0])], String(KEYS[1])]);
  });

  it('returns the same page if it prunes after every shard', () => {
    const [whole, pruned] = [new ListCoverage(), new ListCoverage()];
    for (let first = 0; first < 16_384; first += 2_048) {
      for (const coverage of [whole, pruned]) coverage.add(pageOf([[first, first + 2_047]], START, 100));
      pruned.prune(100, 20);
      expect(pruned.bytes).toBeLessThanOrEqual(20);
    }
    expect(pruned.merge(100, 20)).toEqual(whole.merge(100, 20));
  });

  it('returns every key exactly once, however the pages overlap', { tags: 'slow' }, async () => {
    const slots = [...new Set(KEYS.map((key) => slotOfKey(key)))];
    const spread = fc.array(fc.subarray(slots), { minLength: 0, maxLength: 4 });
    await fc.assert(
      fc.property(
        fc.array(spread, { minLength: 1, maxLength: 20 }),
        fc.integer({ min: 1, max: 20 }),
        (rounds, limit) => {
          const listed: string[] = [];
          let start: Buffer | null = START;
          for (let page = 0; start !== null; page++) {
            const coverage = new ListCoverage();
            const early = rounds[page % rounds.length]!;
            for (const served of early) coverage.add(pageOf(slotsOf(served), start, limit + 1));
            coverage.add(pageOf(coverage.missing, start, limit + 1));
            expect(coverage.complete).toBe(true);
            const { items, next } = coverage.merge(limit, 1e6);
            expect(items.length).toBeLessThanOrEqual(limit);
            if (next !== null) expect(next.compare(start)).toBeGreaterThan(0);
            listed.push(...texts(items));
            start = next;
          }
          expect(listed).toEqual(KEYS.map(String));
        },
      ),
      { seed: 65, numRuns: 300 },
    );
  });
});
