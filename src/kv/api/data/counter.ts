/** The format of counters: signed 64-bit integers in decimal, as for Redis's INCRBY. */
export const INT64_PATTERN = /^(0|-?[1-9][0-9]{0,18})$/;

export const isInt64 = (value: bigint): boolean => BigInt.asIntN(64, value) === value;

/** Returns null if `text` is out of range, or has a plus sign, leading zeros or any other character. */
export function parseInt64(text: string): bigint | null {
  if (!INT64_PATTERN.test(text)) return null;
  const value = BigInt(text);
  return isInt64(value) ? value : null;
}
