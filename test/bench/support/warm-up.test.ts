import { afterEach, expect, test, vi } from 'vitest';
import { warmUp } from './warm-up.ts';

afterEach(() => void vi.restoreAllMocks());

/** Returns how many seconds the warm-up takes with rounds of one second, and whether it gives up. */
async function outcomeOf(figureAt: (second: number) => number | number[]): Promise<[number, boolean]> {
  let seconds = 0;
  vi.spyOn(performance, 'now').mockImplementation(() => 1000 * seconds);
  const warn = vi.spyOn(console, 'error').mockReturnValue();
  await warmUp(async () => figureAt(seconds++));
  return [seconds, warn.mock.calls.length > 0];
}

const risesFor30s = (second: number): number => 1000 + 50 * Math.min(second, 30);

test.each<[string, (second: number) => number | number[], [number, boolean]]>([
  ['a level rate', () => 1000, [15, false]],
  ['a rate that rises', risesFor30s, [45, false]],
  ['a cost that falls', (second) => 1 / risesFor30s(second), [45, false]],
  ['two rates, of which one rises', (second) => [1000, risesFor30s(second)], [45, false]],
  ['a noisy rate', (second) => (second % 10 < 5 ? 1000 : 1200), [20, false]],
  ['a rate that never stops rising', (second) => 1.01 ** second, [120, true]],
])('warms up for %s', async (_, figureAt, expected) => {
  expect(await outcomeOf(figureAt)).toEqual(expected);
});
