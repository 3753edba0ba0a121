/** Overload detection and the choice of rebalancing moves. */

import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import {
  MIN_BYTES,
  MIN_LOAD_PER_S,
  type SlotUsage,
  type WeightedShard,
} from '../../../src/shardctrl/balance/assessment.ts';
import {
  type Assessment,
  assessBalance,
  countSlots,
  eachSlot,
  SLOT_COUNT,
  type SlotRanges,
  shardName,
  subtractSlots,
  unionSlots,
} from '../../../src/shardctrl/index.ts';

const LIMIT = 0.3;

type Amounts = Readonly<Record<number, number>>;

function byIndex(amounts: Amounts): Float64Array {
  const all = new Float64Array(SLOT_COUNT);
  for (const [slot, amount] of Object.entries(amounts)) all[Number(slot)] = amount;
  return all;
}

const usageOf = (load: Amounts, bytes: Amounts = {}): SlotUsage => ({ load: byIndex(load), bytes: byIndex(bytes) });

/** Shards s1, s2, … with these slots. */
const weightedShards = (...slots: SlotRanges[]): WeightedShard[] =>
  slots.map((own, i) => ({ id: i + 1, slots: own, weight: 1 }));

/** `0,5 s1→s2`. */
const movesOf = ({ moves }: Assessment): string[] =>
  moves.map(({ from, to, slots }) => `${[...eachSlot(slots)]} ${shardName(from)}→${shardName(to)}`);

function afterMoves(before: readonly WeightedShard[], { moves }: Assessment): WeightedShard[] {
  return before.map((shard) => {
    let { slots } = shard;
    for (const move of moves) {
      if (move.from === shard.id) slots = subtractSlots(slots, move.slots);
      if (move.to === shard.id) slots = unionSlots(slots, move.slots);
    }
    return { ...shard, slots };
  });
}

/** Total load above the limit, in units of fair shares. */
function excess({ shards }: Assessment, limit: number): number {
  let sum = 0;
  for (const { loadShare, bytesShare, fairShare } of shards) {
    for (const share of [loadShare, bytesShare]) sum += Math.max(0, share / fairShare - (1 + limit));
  }
  return sum;
}

const about = (share: number): number => expect.closeTo(share, 9) as number;

const HALVES = weightedShards([[0, 8191]], [[8192, 16_383]]);

describe('assessBalance', () => {
  it('proposes nothing within the limit', () => {
    const assessment = assessBalance(HALVES, usageOf({ 0: 40, 1: 25, 9000: 35 }), LIMIT);
    expect(assessment).toMatchObject({ worst: null, rest: null, moves: [], hot: [] });
    expect(assessment.shards).toMatchObject([
      { id: 1, load: 65, loadShare: about(0.65), fairShare: 0.5 },
      { id: 2, load: 35, loadShare: about(0.35), fairShare: 0.5 },
    ]);
  });

  it('moves no more than the surplus', () => {
    const load = { 0: 40, 1: 20, 2: 10, 3: 1, 9000: 29 };
    const assessment = assessBalance(HALVES, usageOf(load), LIMIT);
    expect(assessment.worst).toEqual({ shard: 1, resource: 'load', share: about(0.71), fairShare: 0.5 });
    // s1 should shed 16 of 100 to reach 55. The next slot exceeds that, and does not fit on s2.
    expect(movesOf(assessment)).toEqual(['2,3 s1→s2']);
    expect(assessment.rest).toBeNull();
  });

  it('moves a larger slot if no smaller one suffices', () => {
    const assessment = assessBalance(HALVES, usageOf({ 0: 45, 1: 28, 9000: 27 }), LIMIT);
    expect(movesOf(assessment)).toEqual(['1 s1→s2']);
    expect(assessment.rest).toBeNull();
  });

  it('ignores very small totals', () => {
    const few = MIN_LOAD_PER_S - 1;
    expect(assessBalance(HALVES, usageOf({ 0: few }), LIMIT).worst).toBeNull();
    expect(assessBalance(HALVES, usageOf({}, { 0: MIN_BYTES - 1 }), LIMIT).worst).toBeNull();
    expect(assessBalance(HALVES, usageOf({}, { 0: MIN_BYTES }), LIMIT).worst).toMatchObject({
      resource: 'bytes',
      share: 1,
    });
  });

  it('reports a hot slot and moves the other slots of its shard', () => {
    const lone = assessBalance(HALVES, usageOf({ 5: 80, 9000: 20 }), LIMIT);
    expect(lone.hot).toEqual([{ slot: 5, shard: 1, resource: 'load', share: about(0.8) }]);
    expect([lone.moves, lone.rest]).toEqual([[], lone.worst]);
    const beside = assessBalance(HALVES, usageOf({ 5: 70, 6: 20, 9000: 10 }), LIMIT);
    expect(movesOf(beside)).toEqual(['6 s1→s2']);
    expect(beside.rest).toMatchObject({ shard: 1, share: about(0.7) });
    expect(beside.hot).toMatchObject([{ slot: 5 }]);
  });

  it('skips moves with negligible gain', () => {
    const assessment = assessBalance(HALVES, usageOf({ 5: 78, 6: 1, 7: 1, 9000: 20 }), LIMIT);
    expect(assessment.moves).toEqual([]);
    expect(assessment.rest).toMatchObject({ shard: 1, resource: 'load', share: about(0.8) });
  });

  it('does not overload a destination in the other resource', () => {
    const thirds = weightedShards([[0, 99]], [[100, 199]], [[200, 299]]);
    const load = { 0: 60, 1: 30, 100: 5, 200: 5 };
    // s2 has almost no load, but is at its limit in bytes.
    const bytes = { 0: 25 * MIN_BYTES, 1: 2 * MIN_BYTES, 100: 42 * MIN_BYTES, 200: 31 * MIN_BYTES };
    const assessment = assessBalance(thirds, usageOf(load, bytes), LIMIT);
    expect(movesOf(assessment)).toEqual(['1 s1→s3']);
  });

  it('balances bytes', () => {
    const mib = 1024 * 1024;
    const assessment = assessBalance(HALVES, usageOf({}, { 0: 60 * mib, 1: 30 * mib, 9000: 10 * mib }), LIMIT);
    expect(assessment.worst).toMatchObject({ shard: 1, resource: 'bytes', share: about(0.9) });
    expect(movesOf(assessment)).toEqual(['1 s1→s2']);
  });

  it('respects weights', () => {
    const weighted = [
      { id: 1, slots: [[0, 8191]] as SlotRanges, weight: 3 },
      { id: 2, slots: [[8192, 16_383]] as SlotRanges, weight: 1 },
    ];
    expect(assessBalance(weighted, usageOf({ 0: 40, 1: 35, 9000: 25 }), LIMIT).worst).toBeNull();
    const assessment = assessBalance(weighted, usageOf({ 0: 50, 9000: 30, 9001: 20 }), LIMIT);
    expect(assessment.worst).toMatchObject({ shard: 2, fairShare: 0.25 });
    expect(movesOf(assessment)).toEqual(['9001 s2→s1']);
  });

  it('ignores shards without slots', () => {
    const assessment = assessBalance([...HALVES, { id: 3, slots: [], weight: 1 }], usageOf({ 0: 60, 9000: 40 }), LIMIT);
    expect(assessment.shards.map(({ id }) => id)).toEqual([1, 2]);
    expect(assessment.worst).toBeNull();
  });

  it('leaves every shard at least one slot', () => {
    const lone = [
      { id: 1, slots: [[0, 9]] as SlotRanges, weight: 9 },
      { id: 2, slots: [[10, 10]] as SlotRanges, weight: 1 },
    ];
    const assessment = assessBalance(lone, usageOf({ 0: 50, 10: 50 }), LIMIT);
    expect([assessment.worst?.shard, assessment.moves]).toEqual([2, []]);
    const withEmptySlot = [lone[0]!, { id: 2, slots: [[10, 11]] as SlotRanges, weight: 1 }];
    expect(movesOf(assessBalance(withEmptySlot, usageOf({ 0: 50, 10: 50 }), 1))).toEqual(['10 s2→s1']);
    expect(movesOf(assessBalance(lone, usageOf({ 0: 50, 10: 50 }), 1))).toEqual([]);
  });

  it('proposes nothing for a single shard', () => {
    const assessment = assessBalance(weightedShards([[0, SLOT_COUNT - 1]]), usageOf({ 0: 1_000 }), LIMIT);
    expect([assessment.worst, assessment.moves, assessment.hot]).toEqual([null, [], []]);
  });
});

describe('assessBalance with random loads', { tags: 'slow' }, () => {
  const amounts = fc.oneof(
    // Uniform or heavily skewed.
    fc.array(fc.integer({ min: 0, max: 100 }), { minLength: 12, maxLength: 60 }),
    fc.array(fc.oneof(fc.integer({ min: 0, max: 5 }), fc.integer({ min: 500, max: 5_000 })), {
      minLength: 12,
      maxLength: 60,
    }),
  );
  const world = fc.record({
    shards: fc.integer({ min: 1, max: 6 }),
    load: amounts,
    bytes: amounts,
    owners: fc.array(fc.nat(), { minLength: 60, maxLength: 60 }),
    weights: fc.array(fc.integer({ min: 1, max: 4 }), { minLength: 6, maxLength: 6 }),
    limit: fc.constantFrom(0.1, 0.3, 1),
  });
  type World = typeof world extends fc.Arbitrary<infer T> ? T : never;

  function build({ shards, load, bytes, owners, weights }: World) {
    const slots: [number, number][][] = Array.from({ length: shards }, () => []);
    for (const [slot, owner] of owners.entries()) slots[owner % shards]!.push([slot * 2, slot * 2]);
    const all = slots.map((own, i): WeightedShard => ({ id: i + 1, slots: own, weight: weights[i]! }));
    const spread = (list: readonly number[], unit: number): Amounts =>
      Object.fromEntries(list.map((amount, slot) => [slot * 2, amount * unit]));
    return { all, usage: usageOf(spread(load, 1), spread(bytes, 1024 * 1024)) };
  }

  it('moves only owned slots, once each, off overloaded shards', async () => {
    await fc.assert(
      fc.property(world, (drawn) => {
        const { all, usage } = build(drawn);
        const assessment = assessBalance(all, usage, drawn.limit);
        if (assessment.worst === null) expect(assessment.moves).toEqual([]);
        const usageById = new Map(assessment.shards.map((shard) => [shard.id, shard]));
        const over = (id: number): boolean => {
          const { loadShare, bytesShare, fairShare } = usageById.get(id)!;
          return Math.max(loadShare, bytesShare) > fairShare * (1 + drawn.limit);
        };
        for (const { from, slots } of assessment.moves) {
          expect(over(from)).toBe(true);
          const owned = all.find(({ id }) => id === from)!.slots;
          expect(countSlots(subtractSlots(slots, owned))).toBe(0);
        }
        const moved = assessment.moves.flatMap(({ slots }) => [...eachSlot(slots)]);
        expect(new Set(moved).size).toBe(moved.length);
      }),
      { numRuns: 300 },
    );
  });

  it('reduces the excess and never needs a second plan', async () => {
    await fc.assert(
      fc.property(world, (drawn) => {
        const { all, usage } = build(drawn);
        const first = assessBalance(all, usage, drawn.limit);
        if (first.moves.length === 0) return;
        const second = assessBalance(afterMoves(all, first), usage, drawn.limit);
        expect(second.moves).toEqual([]);
        expect(excess(second, drawn.limit)).toBeLessThan(excess(first, drawn.limit));
        expect(second.worst === null).toBe(first.rest === null);
      }),
      { numRuns: 1_000 },
    );
  });

  it('relieves shards to a third of the limit when all slots are small', async () => {
    await fc.assert(
      fc.property(
        fc.integer({ min: 2, max: 6 }),
        fc.array(fc.nat(5), { minLength: 6, maxLength: 6 }),
        (shards, heat) => {
          const size = Math.floor(SLOT_COUNT / shards);
          const own = Array.from({ length: shards }, (_, i): SlotRanges => [[i * size, (i + 1) * size - 1]]);
          const load = new Float64Array(SLOT_COUNT);
          for (let slot = 0; slot < size * shards; slot++) load[slot] = 1 + heat[Math.floor(slot / size)]!;
          const usage = { load, bytes: new Float64Array(SLOT_COUNT) };
          const all = weightedShards(...own);
          const first = assessBalance(all, usage, LIMIT);
          expect(first.rest).toBeNull();
          const second = assessBalance(afterMoves(all, first), usage, LIMIT);
          first.shards.forEach(({ loadShare, fairShare }, i) => {
            if (loadShare <= fairShare * (1 + LIMIT)) return;
            expect(second.shards[i]!.loadShare).toBeLessThanOrEqual(fairShare * (1 + LIMIT / 3) + 0.001);
            // It moves no more than necessary.
            expect(second.shards[i]!.loadShare).toBeGreaterThan(fairShare * (1 + LIMIT / 3) - 0.001);
          });
        },
      ),
    );
  });
});
