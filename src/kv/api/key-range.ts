/** Converts a key prefix to the end of its range. */

/** Returns the smallest byte string above all that start with `prefix`, or null if it is all 0xff. */
export function prefixSuccessor(prefix: Buffer): Buffer | null {
  let length = prefix.length;
  while (length > 0 && prefix[length - 1] === 0xff) length -= 1;
  if (length === 0) return null;
  const end = Buffer.from(prefix.subarray(0, length));
  end[length - 1]! += 1;
  return end;
}
