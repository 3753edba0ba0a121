/**
 * Combines the increments that a transaction makes to one counter. The counter then changes once, like every other key
 * of the transaction, and nobody has to read it first.
 *
 * Each increment's result differs from the final value by a known amount. Its bounds, and those of a 64-bit integer, can
 * therefore be expressed as bounds on the final value.
 */
import { type CounterBounds, isInt64, outOfRange, sumOutOfRange } from './counter.ts';

export interface Increment extends CounterBounds {
  readonly by: bigint;
}

/** The first increment that cannot be applied. */
export interface IncrementFailure {
  readonly index: number;
  /** The detail of `out_of_range`, or null if the sum overflows. */
  readonly excess: string | null;
}

const MIN = -(2n ** 63n);
const MAX = 2n ** 63n - 1n;

/**
 * Returns an increment that is within its bounds exactly if all of `increments` succeed in turn. Returns null if they
 * fail on every counter, or if their total is not a 64-bit integer.
 */
export function combineIncrements(increments: readonly Increment[]): Increment | null {
  // The values that the counter can have after the increments so far.
  let [by, min, max] = [0n, MIN, MAX];
  for (const increment of increments) {
    const { min: lowest = MIN, max: highest = MAX } = increment;
    by += increment.by;
    min += increment.by;
    max += increment.by;
    if (min < lowest) min = lowest;
    if (max > highest) max = highest;
    if (min > max) return null;
  }
  return isInt64(by) ? { by, min, max } : null;
}

/**
 * Finds out why a shard has refused the combination of `increments`.
 * @param combinedBy the amount that was sent to the shard
 * @param detail that of the shard's `out_of_range`
 */
export function findFailure(
  key: Uint8Array,
  increments: readonly Increment[],
  combinedBy: bigint,
  detail: string,
): IncrementFailure {
  let sum = sumOutOfRange(detail) - combinedBy;
  for (const [index, increment] of increments.entries()) {
    sum += increment.by;
    const excess = outOfRange(key, sum, increment);
    if (excess !== null || !isInt64(sum)) return { index, excess };
  }
  // Each increment fits, so their total is what has overflowed.
  return { index: increments.length - 1, excess: null };
}
