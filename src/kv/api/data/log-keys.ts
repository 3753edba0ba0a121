/**
 * The keys of a log. The key with the log's name is a counter that holds the last position. Each entry is stored under
 * that name, a slash and its position in 20 digits, so that entries sort by position. The key `LOG/.consumers/NAME` holds
 * the position or the cursor of a consumer. It sorts before the entries.
 */
import { hashTagEnd } from '../../../shardctrl/model/slots.ts';
import { MAX_KEY_BYTES } from '../limits/cluster-limits.ts';
import type { ApiError } from '../result.ts';
import { parseInt64 } from './counter.ts';
import type { KeyRange } from './keys.ts';

const POSITION_DIGITS = 20;
const SLASH = 0x2f;
const ZERO = 0x30;
const CONSUMERS = Buffer.from('/.consumers/');
const MAX_LOG_BYTES = MAX_KEY_BYTES - 1 - POSITION_DIGITS;

/** All positions are below this. */
export const END_OF_POSITIONS = 2n ** 63n;
/** The digits of the highest position. */
const MAX_COUNTER_BYTES = 19;
/** Longer than any cursor. */
const MAX_CURSOR_BYTES = 40;

/** Rules out most keys without looking at their values. */
export const mayBeCounter = (key: Uint8Array, valueBytes: number): boolean =>
  valueBytes <= MAX_COUNTER_BYTES && key.length <= MAX_LOG_BYTES && hashTagEnd(key) >= 0;

export function entryKey(log: Uint8Array, position: bigint | string): Buffer {
  const digits = String(position);
  const key = Buffer.allocUnsafe(log.length + 1 + POSITION_DIGITS);
  key.set(log);
  key[log.length] = SLASH;
  for (let i = 1; i <= POSITION_DIGITS; i++)
    key[key.length - i] = i <= digits.length ? digits.charCodeAt(digits.length - i) : ZERO;
  return key;
}

/** Keys are short, so a loop is faster than a native comparison. */
function hasAt(key: Buffer, at: number, part: Buffer): boolean {
  for (let i = 0; i < part.length; i++) if (key[at + i] !== part[i]) return false;
  return true;
}

/** Returns the position of the entry of `log` that has this key, or null if it is any other key. */
export function positionOf(log: Buffer, key: Buffer): bigint | null {
  if (key.length !== log.length + 1 + POSITION_DIGITS || key[log.length] !== SLASH || !hasAt(key, 0, log)) return null;
  let position = 0;
  for (let at = log.length + 1; at < key.length; at++) {
    const digit = key[at]! - ZERO;
    if (digit < 0 || digit > 9) return null;
    position = 10 * position + digit;
  }
  return BigInt(Number.isSafeInteger(position) ? position : key.toString('latin1', log.length + 1));
}

/** Returns the name of the log of which the key would be an entry, or null. */
export function logOf(key: Buffer): Buffer | null {
  // Every write passes here, so nearly all keys must be ruled out without an allocation.
  if (key.length <= POSITION_DIGITS || key[key.length - 1 - POSITION_DIGITS] !== SLASH) return null;
  const log = key.subarray(0, key.length - 1 - POSITION_DIGITS);
  return positionOf(log, key) !== null && logNameFault(log) === null ? log : null;
}

/** Returns the range of all possible entries of a log. Other keys can sort between them. */
export const entryRange = (log: Uint8Array): KeyRange => ({
  start: entryKey(log, 1n),
  end: entryKey(log, END_OF_POSITIONS),
});

/** Returns why a key cannot be the name of a log, or null. */
export function logNameFault(log: Uint8Array): Pick<ApiError, 'code' | 'detail'> | null {
  if (log.length > MAX_LOG_BYTES)
    return { code: 'key_too_large', detail: `the name of a log must be at most ${MAX_LOG_BYTES} bytes` };
  if (hashTagEnd(log) > 0) return null;
  const detail = 'the name of a log must contain a hash tag, such as {orders}, which keeps its entries on one shard';
  return { code: 'invalid_key', detail };
}

/** Without a name, returns the prefix of the keys of all consumers of the log. */
export const consumerKey = (log: Uint8Array, name = ''): Buffer => Buffer.concat([log, CONSUMERS, Buffer.from(name)]);

/** Returns null if the key is not that of a consumer. */
export function consumerOf(key: Buffer): { readonly log: Buffer; readonly name: string } | null {
  let nameAt = key.length;
  while (nameAt > 0 && key[nameAt - 1] !== SLASH) nameAt--;
  const at = nameAt - CONSUMERS.length;
  if (nameAt === key.length || at < 0 || !hasAt(key, at, CONSUMERS)) return null;
  const log = key.subarray(0, at);
  return logNameFault(log) === null ? { log, name: key.toString('utf8', nameAt) } : null;
}

/** A place in a log, just after the entry at `position`. */
export interface LogCursor {
  readonly position: bigint;
  /** The time of that entry, which shows whether the log has gone back since. Null if only the position is known. */
  readonly appendedMs: number | null;
}

export const formatLogCursor = ({ position, appendedMs }: LogCursor): string =>
  appendedMs === null ? String(position) : `${position}-${appendedMs}`;

/** Parses a cursor or a plain position. Returns null for any other text. */
export function parseLogCursor(text: string): LogCursor | null {
  const [, digits = '', time] = /^(\d{1,19})(?:-(\d{1,15}))?$/.exec(text) ?? [];
  const position = parseInt64(digits);
  return position === null ? null : { position, appendedMs: time === undefined ? null : Number(time) };
}

/** Parses the value of a consumer's key, which an operator may have written with a trailing newline. */
export const consumerCursorOf = (value: Buffer): LogCursor | null =>
  value.length > MAX_CURSOR_BYTES ? null : parseLogCursor(value.toString('latin1').trim());
