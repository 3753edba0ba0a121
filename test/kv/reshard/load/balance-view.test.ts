/** The one-line description of the balance status. */
import { describe, expect, it } from 'vitest';
import { balanceLine } from '../../../../src/kv/reshard/load/balance-view.ts';
import {
  type Assessment,
  assessBalance,
  BALANCE_DEFAULTS,
  type BalanceStatus,
  SLOT_COUNT,
} from '../../../../src/shardctrl/index.ts';

const SHARDS = [
  { id: 1, slots: [[0, 8191]] as const, weight: 1 },
  { id: 2, slots: [[8192, 16_383]] as const, weight: 1 },
];

function assessed(load: Readonly<Record<number, number>>): Assessment {
  const rates = new Float64Array(SLOT_COUNT);
  for (const [slot, rate] of Object.entries(load)) rates[Number(slot)] = rate;
  return assessBalance(SHARDS, { load: rates, bytes: new Float64Array(SLOT_COUNT) }, 0.3);
}

const lineFor = (load: Readonly<Record<number, number>>, more: Partial<BalanceStatus> = {}) =>
  balanceLine({
    settings: BALANCE_DEFAULTS,
    assessment: assessed(load),
    silent: [],
    overloadedMs: 200_000,
    ...more,
  });

const HOT = { 0: 40, 1: 20, 2: 10, 3: 1, 9000: 29 };

describe('balanceLine', () => {
  it.each([
    [{ 0: 50, 9000: 50 }, { overloadedMs: null }, 'balanced', 'no shard is more than 30 % above its fair share'],
    [HOT, {}, 'unbalanced', "s1 carries 71 % of the load (fair: 50 %): 'quorate balance' would move 2 slots"],
    [
      HOT,
      { overloadedMs: 31_400 },
      'watching',
      "s1 carries 71 % of the load (fair: 50 %) for 31 s (unbalanced after 120 s): 'quorate balance' would move 2 slots",
    ],
    [
      HOT,
      { overloadedMs: null },
      'watching',
      "s1 carries 71 % of the load (fair: 50 %) while slots are migrating: 'quorate balance' would move 2 slots",
    ],
    [
      { 5: 80, 9000: 20 },
      {},
      'stuck',
      's1 carries 80 % of the load (fair: 50 %): slot 5 alone is 80 % of the load, so moving it cannot help: spread its keys over other hash tags',
    ],
    [
      { 5: 70, 6: 20, 9000: 10 },
      {},
      'unbalanced',
      "s1 carries 90 % of the load (fair: 50 %): 'quorate balance' would move 1 slot and leave s1 with 70 %; slot 5 alone is 70 % of the load, so moving it cannot help: spread its keys over other hash tags",
    ],
    [HOT, { assessment: null, silent: [2] }, 'unknown', 'no load report from s2'],
    [HOT, { assessment: null, silent: [1, 2] }, 'unknown', 'no load report from s1, s2'],
  ])('describes load %j with %j', (load, more, state, detail) => {
    expect(lineFor(load, more)).toEqual({ auto: false, state, detail });
  });

  it('distinguishes small shares', () => {
    const each = Math.floor(SLOT_COUNT / 100);
    const shards = Array.from({ length: 100 }, (_, i) => {
      return { id: i + 1, slots: [[i * each, (i + 1) * each - 1]] as const, weight: 1 };
    });
    const load = new Float64Array(SLOT_COUNT);
    for (let slot = 0; slot < 100 * each; slot++) load[slot] = slot < each ? 1.4 : 1;
    const assessment = assessBalance(shards, { load, bytes: new Float64Array(SLOT_COUNT) }, 0.3);
    expect(lineFor({}, { assessment }).detail).toContain('s1 carries 1.4 % of the load (fair: 1 %)');
  });
});
