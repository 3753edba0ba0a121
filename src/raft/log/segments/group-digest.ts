/**
 * A ten-byte digest of the set of groups in the log, stored in every batch header. Recovery uses it to detect groups
 * whose records are all lost, and to identify the group if there is only one.
 */
export interface GroupDigest {
  readonly count: number;
  /** XOR of the ids. */
  readonly xor: number;
  /** Sum of 16-bit hashes of the ids, modulo 2^16. Distinguishes sets with the same XOR. */
  readonly check: number;
}

export const NO_GROUPS: GroupDigest = { count: 0, xor: 0, check: 0 };

export const withGroup = ({ count, xor, check }: GroupDigest, group: number): GroupDigest => ({
  count: count + 1,
  xor: (xor ^ group) >>> 0,
  check: (check + hash16(group)) & 0xffff,
});

export const withoutGroup = ({ count, xor, check }: GroupDigest, group: number): GroupDigest => ({
  count: count - 1,
  xor: (xor ^ group) >>> 0,
  check: (check - hash16(group)) & 0xffff,
});

export const sameDigest = (a: GroupDigest, b: GroupDigest): boolean =>
  a.count === b.count && a.xor === b.xor && a.check === b.check;

/** Returns the group that is in `whole` but not in `part`, or null if they differ in any other way. */
export function missingGroup(whole: GroupDigest, part: GroupDigest): number | null {
  const group = (whole.xor ^ part.xor) >>> 0;
  return sameDigest(withGroup(part, group), whole) ? group : null;
}

/** The MurmurHash3 finalizer, chosen because it is not linear in XOR. */
function hash16(group: number): number {
  let h = group | 0;
  h = Math.imul(h ^ (h >>> 16), 0x85ebca6b);
  h = Math.imul(h ^ (h >>> 13), 0xc2b2ae35);
  return (h ^ (h >>> 16)) & 0xffff;
}
