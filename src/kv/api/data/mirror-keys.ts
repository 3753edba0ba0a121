/**
 * The keys in which a mirror keeps its own state at the destination. Those of a staged point begin with the checkpoint's
 * key, so that one grant covers both.
 *
 *   checkpoint := ".quorate/mirror/" prefix
 *   staged     := checkpoint 0x00 "staged/" set_number "/" part_number
 */
import { hasPrefix } from './key-range.ts';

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
