/** The format of counters, signed 64-bit integers in decimal as for Redis's INCRBY, their bounds, and series of increments. */
import type { BranchName, OperationPosition } from '../result.ts';

export const INT64_PATTERN = /^(0|-?[1-9][0-9]{0,18})$/;

export const isInt64 = (value: bigint): boolean => BigInt.asIntN(64, value) === value;

/** Returns null if `text` is out of range, or has a plus sign, leading zeros or any other character. */
export function parseInt64(text: string): bigint | null {
  if (!INT64_PATTERN.test(text)) return null;
  const value = BigInt(text);
  return isInt64(value) ? value : null;
}

/** The values that an increment may result in. Both are inclusive 64-bit integers. */
export interface CounterBounds {
  readonly min?: bigint | undefined;
  readonly max?: bigint | undefined;
}

export const isBounded = ({ min, max }: CounterBounds): boolean => (min ?? max) !== undefined;

/** Returns why no value can satisfy the bounds, or null. */
export const boundsFault = ({ min, max }: CounterBounds): string | null =>
  min !== undefined && max !== undefined && min > max ? `must not be greater than max, but ${min} > ${max}` : null;

/** Returns the detail of `out_of_range`, or null if the sum is within the bounds. */
export function outOfRange(key: Uint8Array, sum: bigint, { min, max }: CounterBounds): string | null {
  const bound =
    min !== undefined && sum < min ? `below min ${min}` : max !== undefined && sum > max ? `above max ${max}` : null;
  if (bound === null) return null;
  const name = JSON.stringify(Buffer.from(key).toString('utf8', 0, 100));
  return `the counter ${name} would become ${sum}, which is ${bound}`;
}

/** Returns the sum from a detail that `outOfRange` has begun. The key comes first, and can contain the same words. */
const sumOutOfRange = (detail: string): bigint => BigInt(/.*" would become (-?\d+),/s.exec(detail)![1]!);

/** Returns the detail of a transaction's `not_a_number`. */
export const notANumberAt = ({ branch, index }: OperationPosition): string =>
  `${branch}[${index}]: the value or the sum is not a decimal int64`;

/** The inverse of `notANumberAt`. Returns undefined for the detail of another error. */
export function operationOfNotANumber(detail: string): OperationPosition | undefined {
  const [, branch, index] = /^(success|failure)\[(\d+)\]: the value or the sum/.exec(detail) ?? [];
  return branch === undefined ? undefined : { branch: branch as BranchName, index: Number(index) };
}

export interface Increment extends CounterBounds {
  readonly by: bigint;
}

/** The first increment that cannot be applied. */
interface IncrementFailure {
  readonly index: number;
  /** The detail of `out_of_range`, or null if the sum overflows. */
  readonly excess: string | null;
}

const MIN = -(2n ** 63n);
const MAX = 2n ** 63n - 1n;

/**
 * Returns an increment that is within its bounds exactly if all of `increments` succeed in turn. Returns null if they
 * fail on every counter, or if their total is not a 64-bit integer.
 *
 * Each increment's result differs from the final value by a known amount. Its bounds, and those of a 64-bit integer, can
 * therefore be expressed as bounds on the final value. A transaction then needs no read to increment a key repeatedly.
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
