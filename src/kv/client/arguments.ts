/**
 * Checks arguments before anything is sent. A wrong type or an unknown option is a `TypeError`. A value that the server
 * would reject is the `QuorateError` that it would return.
 */

import { LEASE_ID } from '../api/data/leases.ts';
import { MAX_DURATION_MS, MAX_KEY_BYTES } from '../api/limits/cluster-limits.ts';
import { parseDuration } from '../api/text/duration.ts';
import { isWord } from '../api/text/word.ts';
import { clientError } from './errors.ts';

/** A string is encoded as UTF-8. */
export type KeyInput = string | Uint8Array;
export type ValueInput = string | Uint8Array;
/** An integer with `ms`, `s`, `m`, `h` or `d`, such as `90s`. */
export type Duration = string;

/** A time to live, in one of two forms. */
export interface TtlOptions {
  /** A duration with a unit, such as `'60s'`. For a number, use `ttlMs`. */
  readonly ttl?: Duration | undefined;
  /** Instead of `ttl`: milliseconds, which are rounded up. */
  readonly ttlMs?: number | undefined;
}

/** A lease, or its id. */
export type LeaseInput = string | { readonly id: string };

/** The accepted types of each option, as `typeOf` names them. */
export type OptionTypes<T> = { readonly [Name in keyof T]-?: readonly string[] };

export const STRING = ['string'];
export const NUMBER = ['number'];
export const BOOLEAN = ['boolean'];
export const FUNCTION = ['function'];
export const BYTES = ['string', 'Uint8Array'];
export const LEASE = ['string', 'Object'];
export const CALL_OPTIONS = { timeoutMs: NUMBER, signal: ['AbortSignal'] };
export const TTL_OPTIONS: OptionTypes<TtlOptions> = { ttl: STRING, ttlMs: NUMBER };

/** Names objects by their tag, which unlike `instanceof` works across realms, such as Jest's. */
function typeOf(value: unknown): string {
  if (typeof value !== 'object') return typeof value;
  return value === null ? 'null' : Object.prototype.toString.call(value).slice(8, -1);
}

export function checkType(name: string, value: unknown, types: readonly string[], hint = ''): void {
  const type = typeOf(value);
  if (!types.includes(type)) throw new TypeError(`${name}: expected ${types.join(' or ')}, got ${type}${hint}`);
}

/** Rejects unknown options too: ignoring a misspelled `ifMatch` or `prefix` would affect the wrong data. */
export function checkOptions(options: object, types: Readonly<Record<string, readonly string[]>>): void {
  if (typeOf(options) !== 'Object') {
    throw new TypeError(`options: expected { ${Object.keys(types).join(', ')} }, got ${typeOf(options)}`);
  }
  for (const [name, value] of Object.entries(options)) {
    if (!Object.hasOwn(types, name)) {
      throw new TypeError(`unknown option ${name}; expected one of ${Object.keys(types).join(', ')}`);
    }
    if (value === undefined) continue;
    checkType(name, value, types[name]!, name === 'ttl' || name === 'ttlMs' ? `; ${ttlForms(value)}` : '');
  }
}

/**
 * Rejects options for a method that has none, such as a condition on a transaction's `delete`. Other surplus arguments
 * are allowed, because `keys.map(tx.get)` passes an index.
 */
export function checkNoOptions(method: string, [surplus]: readonly unknown[], hint = ''): void {
  if (typeOf(surplus) === 'Object') throw new TypeError(`${method}() takes no options${hint}`);
}

/** Shows both ways to write a TTL, with the caller's number if it gave one. */
export function ttlForms(given: unknown): string {
  const count = (typeof given === 'number' || typeof given === 'string') && /^[1-9]\d*$/.test(`${given}`) ? given : 60;
  return `write { ttl: '${count}s' } for seconds, or { ttlMs: ${count} } for milliseconds`;
}

/** Does not copy bytes. */
export const toBuffer = (data: string | Uint8Array): Buffer =>
  typeof data === 'string' ? Buffer.from(data) : Buffer.from(data.buffer, data.byteOffset, data.byteLength);

/** Returns the bytes of a key, prefix or range bound. Rejects a lone surrogate, which has no UTF-8 encoding. */
export function keyBytes(key: KeyInput, name = 'key'): Buffer {
  checkType(name, key, BYTES);
  if (typeof key === 'string' && /\p{Surrogate}/u.test(key)) {
    throw clientError('invalid_key', `${name} contains a lone surrogate`);
  }
  return toBuffer(key);
}

/** Like `keyBytes`, and also checks the length. */
export function checkedKey(key: KeyInput, name = 'key'): Buffer {
  const bytes = keyBytes(key, name);
  if (bytes.length > 0 && bytes.length <= MAX_KEY_BYTES) return bytes;
  const detail = `the ${name} must be 1 to ${MAX_KEY_BYTES} bytes, not ${bytes.length}`;
  throw clientError(bytes.length === 0 ? 'invalid_key' : 'key_too_large', detail);
}

export function valueBytes(value: ValueInput): Buffer {
  checkType('value', value, BYTES, '; use putJson() or updateJson() to store JSON');
  return toBuffer(value);
}

/** Returns the TTL in whole milliseconds, or undefined if there is none. The options must have the right types. */
export function ttlMsOf({ ttl, ttlMs }: TtlOptions): number | undefined {
  if (ttl === undefined) {
    if (ttlMs === undefined) return undefined;
    if (ttlMs > 0 && ttlMs <= MAX_DURATION_MS) return Math.ceil(ttlMs);
    throw clientError('invalid_argument', `ttlMs must be from 1 to ${MAX_DURATION_MS}, not ${ttlMs}`);
  }
  if (ttlMs !== undefined) throw clientError('invalid_argument', 'ttl and ttlMs are mutually exclusive');
  const parsedMs = parseDuration(ttl);
  if (parsedMs !== null && parsedMs <= MAX_DURATION_MS) return parsedMs;
  const form = /^\d+$/.test(ttl)
    ? ttlForms(ttl)
    : "write an integer with one of the units ms, s, m, h and d, such as '90m'";
  const hint = parsedMs === null ? `; ${form}` : '';
  throw clientError('invalid_argument', `the ttl must be a duration from 1ms to 36500d, not "${ttl}"${hint}`);
}

export function checkedLeaseId(lease: LeaseInput): string {
  checkType('lease', lease, LEASE);
  const id = typeof lease === 'string' ? lease : lease.id;
  checkType('lease.id', id, STRING);
  if (LEASE_ID.test(id)) return id;
  throw clientError('lease_not_found', `there is no lease ${JSON.stringify(id)}: an id has 32 hexadecimal digits`);
}

export function checkText(name: string, value: string | undefined, allowed: RegExp, rule: string): void {
  if (value === undefined || allowed.test(value)) return;
  throw clientError('invalid_argument', `the ${name} must be ${rule}, not ${JSON.stringify(value)}`);
}

/** Returns the text without the white space around it. The error does not quote it, because it may be a secret. */
export function checkedWord(name: string, text: string): string {
  if (typeof text === 'string' && isWord(text.trim())) return text.trim();
  throw new RangeError(`${name}: must be one word of visible ASCII characters`);
}
