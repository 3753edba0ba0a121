/**
 * The keys of a log. The key with the log's name is a counter that holds the last position. Each entry is stored under
 * that name, a slash and its position in 20 digits, so that entries sort by position.
 */
import { hashTagEnd } from '../../../shardctrl/model/slots.ts';
import { MAX_KEY_BYTES } from '../limits/cluster-limits.ts';
import type { ApiError } from '../result.ts';
import type { KeyRange } from './keys.ts';

const POSITION_DIGITS = 20;
const MAX_LOG_BYTES = MAX_KEY_BYTES - 1 - POSITION_DIGITS;

export const entryKey = (log: Uint8Array, position: bigint | string): Buffer =>
  Buffer.concat([log, Buffer.from(`/${String(position).padStart(POSITION_DIGITS, '0')}`)]);

/** Returns the position of the entry of `log` that has this key, or null if it is any other key. */
export function positionOf(log: Buffer, key: Buffer): bigint | null {
  if (key.length !== log.length + 1 + POSITION_DIGITS || log.compare(key, 0, log.length) !== 0) return null;
  const suffix = key.toString('latin1', log.length);
  return /^\/\d+$/.test(suffix) ? BigInt(suffix.slice(1)) : null;
}

/** Returns the name of the log of which the key would be an entry, or null. */
export function logOf(key: Buffer): Buffer | null {
  const log = key.subarray(0, Math.max(0, key.length - 1 - POSITION_DIGITS));
  return positionOf(log, key) !== null && logNameFault(log) === null ? log : null;
}

/** Returns the range of all possible entries of a log. Other keys can sort between them. */
export const entryRange = (log: Uint8Array): KeyRange => ({ start: entryKey(log, 1n), end: entryKey(log, 2n ** 63n) });

/** Returns why a key cannot be the name of a log, or null. */
export function logNameFault(log: Uint8Array): Pick<ApiError, 'code' | 'detail'> | null {
  if (log.length > MAX_LOG_BYTES)
    return { code: 'key_too_large', detail: `the name of a log must be at most ${MAX_LOG_BYTES} bytes` };
  if (hashTagEnd(log) > 0) return null;
  const detail = 'the name of a log must contain a hash tag, such as {orders}, which keeps its entries on one shard';
  return { code: 'invalid_key', detail };
}
