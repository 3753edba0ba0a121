import { describe, expect, it } from 'vitest';
import { isConsistentCut } from '../../../../src/kv/data/watch/start-point.ts';
import { ALL_SLOTS, type LogPosition } from '../../../../src/shardctrl/index.ts';

const sample = (shard: number, serves: boolean, ...handoffs: LogPosition[]) => ({
  shard,
  index: 10,
  served: serves ? ALL_SLOTS : [],
  handoffs,
});

describe('isConsistentCut', () => {
  it.each([
    ['a completed move', true, [sample(1, false), sample(2, true, [1, 10])]],
    ['a move from a retired shard', true, [sample(2, true, [1, 99])]],
    ['frozen slots', false, [sample(1, false), sample(2, false)]],
    ['slots with two owners', false, [sample(1, true), sample(2, true, [1, 11])]],
    [
      'slots that passed through a shard between the samples',
      false,
      [sample(1, true), sample(3, false), sample(2, false, [1, 11])],
    ],
    ['a move from a shard that is newer than the map', false, [sample(1, true, [4, 5])]],
  ])('for %s is %s', (_, expected, samples) => {
    expect(isConsistentCut(samples, 3)).toBe(expected);
  });
});
