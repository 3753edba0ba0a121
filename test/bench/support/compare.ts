/** Compares measurements on a noisy machine, by alternating them and taking the median ratio. */

import { figure, print, times } from './output.ts';
import { IS_TINY } from './tiny.ts';
import { warmUp } from './warm-up.ts';

/** A measurement and its reference from the same round. */
export type Pair = readonly [value: number, reference: number];

export interface Ratio {
  /** The round with the median ratio. */
  readonly pair: Pair;
  readonly median: number;
  readonly min: number;
  readonly max: number;
}

const ROUNDS = IS_TINY ? 1 : 5;

/** The middle item by `rank`, or the lower of two. */
export const medianBy = <T>(items: readonly T[], rank: (item: T) => number): T =>
  items.toSorted((a, b) => rank(a) - rank(b))[(items.length - 1) >> 1]!;

export function ratioOf(rounds: readonly Pair[]): Ratio {
  const quotient = ([value, reference]: Pair): number => value / reference;
  const [pair, ratios] = [medianBy(rounds, quotient), rounds.map(quotient)];
  return { pair, median: quotient(pair), min: Math.min(...ratios), max: Math.max(...ratios) };
}

export const rangeOf = ({ min, max }: Ratio): string => `${min.toFixed(2)} to ${max.toFixed(2)}`;

/** Measures every side once per round, and returns the results by side. Every other round runs in reverse order. */
export async function alternate<S, T>(
  sides: readonly S[],
  rounds: number,
  measure: (side: S) => Promise<T>,
): Promise<T[][]> {
  const results = sides.map((): T[] => []);
  const order = [...sides.keys()];
  for (let round = 0; round < rounds; round++) {
    for (const i of order) results[i]!.push(await measure(sides[i]!));
    order.reverse();
  }
  return results;
}

/** Prints the round with the median ratio, after a warm-up. */
export async function compare(name: string, measure: () => Promise<Pair>): Promise<void> {
  await warmUp(measure);
  const rounds: Pair[] = [];
  while (rounds.length < ROUNDS) rounds.push(await measure());
  const ratio = ratioOf(rounds);
  print(name.padEnd(54), ratio.pair.map(figure).join(' / '), times(ratio.median), `(${rangeOf(ratio)})`);
}
