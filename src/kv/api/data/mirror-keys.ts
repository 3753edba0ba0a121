/**
 * The keys in which a mirror keeps its own state at the destination. Those of a staged point begin with the checkpoint's
 * key, so that one grant covers both.
 *
 *   checkpoint := ".quorate/mirror/" prefix
 *   staged     := checkpoint 0x00 "staged/" set_number "/" part_number
 */
import { asBuffer } from '../../../raft/byte-reader.ts';
import type { ApiError } from '../result.ts';
import { hasPrefix } from './key-range.ts';
import type { TxnRequest } from './keys.ts';

const ROOT = Buffer.from('.quorate/mirror/');
const STAGED = Buffer.from('\0staged/');

export const checkpointKey = (prefix: Buffer): Buffer => Buffer.concat([ROOT, prefix]);

/** Returns the key of a staged part, given the numbers of its set and itself. With fewer numbers, returns a prefix of such keys. */
export function stagedKey(prefix: Buffer, ...numbers: readonly number[]): Buffer {
  const path = numbers.map((number) => String(number).padStart(8, '0')).join('/');
  return Buffer.concat([ROOT, prefix, STAGED, Buffer.from(path)]);
}

/** Returns the prefix that a checkpoint belongs to, or null for the key of a staged part. */
export const mirroredPrefixOf = (key: Buffer): Buffer | null =>
  key.includes(STAGED) ? null : key.subarray(ROOT.length);

/** A mirror's keys describe the cluster that holds them, so they are not mirrored, exported or restored by prefix. */
export const isMirrorKey = (key: Buffer): boolean => hasPrefix(key, ROOT);

/**
 * Returns the prefix of the mirror that has sent a transaction, or null for any other transaction. A mirror begins by
 * comparing the revision of its checkpoint and replacing it, which also proves that its token may write that key.
 */
export function mirrorOf({ compare: [compare], success: [write], failure }: TxnRequest): Buffer | null {
  if (write?.kind !== 'put' || compare === undefined || !('revision' in compare) || failure.length > 0) return null;
  const key = asBuffer(write.key);
  return isMirrorKey(key) && key.equals(compare.key) ? mirroredPrefixOf(key) : null;
}

/** @param subject what the request would have changed, such as `the key "a"` */
export const readOnlyError = (subject: string): Pick<ApiError, 'code' | 'detail'> => ({
  code: 'read_only',
  detail: `${subject} is read-only, because this cluster is a mirror's destination; write to the source, or run 'quorate mirror promote'`,
});
