/** Parses the arguments of commands, with Valkey's error texts. All functions throw `CommandError`. */

import { isInt64, parseInt64 } from '../../api/data/counter.ts';
import { hasPairs } from '../../api/format/collection-codec.ts';
import { MAX_EXPIRES_AT_MS } from '../../api/limits/cluster-limits.ts';
import { REDIS_DATABASES } from '../../api/redis/redis-keys.ts';
import type { Deadline, Workspace } from '../keyspace/workspace.ts';
import { parseDouble } from '../protocol/double.ts';
import { type Bytes, CommandError, NULL_ARRAY, type Reply } from '../protocol/reply.ts';
import { type Args, writing } from './definition.ts';

export const syntaxError = (): CommandError => new CommandError('ERR syntax error');

/** Scripts and `COMMAND GETKEYS` have their own texts for these two errors. */
export class ArityError extends CommandError {}
export class UnknownCommandError extends CommandError {}

export const arityError = (name: string): CommandError =>
  new ArityError(`ERR wrong number of arguments for '${name}' command`);

export const databaseWideError = (name: string): CommandError =>
  new CommandError(`ERR '${name}' works on a whole database, which cannot be part of an atomic step`);

/** Returns a keyword in lower case. It is cut short first, because an argument can have megabytes. */
export const keyword = (arg: Bytes): string => arg.slice(0, 64).toLowerCase();

/** Returns what Valkey sees where it treats an argument as a C string, as it does in errors. */
export const untilNul = (arg: Bytes): Bytes => arg.split('\0', 1)[0]!;

export function integer(arg: Bytes, error = 'ERR value is not an integer or out of range'): bigint {
  const value = parseInt64(arg);
  if (value === null) throw new CommandError(error);
  return value;
}

/** Parses a count. */
export function atLeast(min: number, arg: Bytes, error = 'ERR value is out of range, must be positive'): number {
  const value = Number(integer(arg, error));
  if (value < min) throw new CommandError(error);
  return value;
}

export const keyCount = (arg: Bytes): number => atLeast(1, arg, 'ERR numkeys should be greater than 0');

/** Parses a count whose sign has a meaning of its own. */
export function negatable(arg: Bytes): number {
  if (isInt64(-integer(arg))) return Number(arg);
  throw new CommandError('ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807');
}

export function double(arg: Bytes, error = 'ERR value is not a valid float'): number {
  const value = parseDouble(arg);
  if (value === null) throw new CommandError(error);
  return value;
}

/** Returns the keyword that the argument is. */
export function choice<const T extends string>(arg: Bytes | undefined, keywords: readonly T[]): T {
  const chosen = keyword(arg ?? '') as T;
  if (!keywords.includes(chosen)) throw syntaxError();
  return chosen;
}

/** Parses two inclusive indexes, which count from the end if negative. The result converts them to bounds for `slice`. */
export function indexRange(firstArg: Bytes, lastArg: Bytes): (length: number) => [start: number, end: number] {
  const [first, last] = [Number(integer(firstArg)), Number(integer(lastArg))];
  return (length) => {
    const start = Math.min(length, Math.max(0, first < 0 ? length + first : first));
    return [start, Math.min(length, Math.max(start, (last < 0 ? length + last : last) + 1))];
  };
}

/** Defines LMPOP or ZMPOP, which pop from the first of several keys that exists. */
export function multiPop<End extends string>(
  name: string,
  ends: readonly End[],
  pop: (db: Workspace, key: Bytes, end: End, count: number) => readonly Reply[],
) {
  const run = (db: Workspace, [, given, ...rest]: Args): Reply => {
    const keys = rest.splice(0, keyCount(given!));
    const end = choice(rest[0], ends);
    const hasCount = rest.length >= 3 && keyword(rest[1]!) === 'count';
    const count = hasCount ? atLeast(1, rest[2]!, 'ERR count should be greater than 0') : 1;
    if (rest.length > (hasCount ? 3 : 1)) throw syntaxError();
    for (const key of keys) {
      const popped = pop(db, key, end, count);
      if (popped.length > 0) return [key, popped];
    }
    return NULL_ARRAY;
  };
  return writing(name, -4, run, { countAt: 1 });
}

export function addIntegers(a: bigint, b: bigint): bigint {
  if (!isInt64(a + b)) throw new CommandError('ERR increment or decrement would overflow');
  return a + b;
}

export function databaseNumber(arg: Bytes): number {
  const database = Number(integer(arg));
  if (Math.abs(database) >= 2 ** 31)
    throw new CommandError('ERR value is out of range, value must between -2147483648 and 2147483647');
  if (database < 0 || database >= REDIS_DATABASES) throw new CommandError('ERR DB index is out of range');
  return database;
}

/** How a command gives an expiry, by the name of SET's option. */
export const TIME_UNITS = {
  ex: { unitMs: 1_000n, isRelative: true },
  px: { unitMs: 1n, isRelative: true },
  exat: { unitMs: 1_000n, isRelative: false },
  pxat: { unitMs: 1n, isRelative: false },
} as const;
export type TimeUnit = keyof typeof TIME_UNITS;

export const invalidExpireTime = (args: Args): CommandError =>
  new CommandError(`ERR invalid expire time in '${keyword(args[0]!)}' command`);

export function deadlineOf(args: Args, time: bigint, unit: TimeUnit, nowMs: number): Deadline {
  const { unitMs, isRelative } = TIME_UNITS[unit];
  const atMs = time * unitMs + (isRelative ? BigInt(nowMs) : 0n);
  if (!isInt64(time * unitMs) || !isInt64(atMs)) throw invalidExpireTime(args);
  // Applications pass a huge TTL to mean "never", so it is shortened instead of rejected.
  return { atMs: Math.min(Number(atMs), MAX_EXPIRES_AT_MS), isRelative };
}

const TYPES = ['string', 'hash', 'set', 'list', 'zset', 'stream'];

export interface ScanOptions {
  readonly pattern: Bytes | null;
  readonly count: number;
  /** In lower case. */
  readonly type: string | null;
  readonly hasValues: boolean;
}

/** Accepts what C's `strtoull` does, except negative numbers. */
export function scanCursor(arg: Bytes): bigint {
  const text = untilNul(arg.slice(0, 64));
  if (!/^[ \t-\r]*(?:\+?\d+|-0+)$/.test(text) || BigInt(text) >= 2n ** 64n)
    throw new CommandError('ERR invalid cursor');
  return BigInt(text);
}

/** Parses what follows the cursor of SCAN, HSCAN, SSCAN or ZSCAN. */
export function scanOptions(options: Args, of: 'database' | 'hash' | 'set' | 'zset'): ScanOptions {
  const parsed = { pattern: null as Bytes | null, count: 10, type: null as string | null, hasValues: hasPairs(of) };
  for (let at = 0; at < options.length; at++) {
    const option = keyword(options[at]!);
    if (option === 'novalues' || option === 'noscores') {
      const [type, command] = option === 'novalues' ? ['hash', 'HSCAN'] : ['zset', 'ZSCAN'];
      if (of !== type) throw new CommandError(`ERR ${option.toUpperCase()} option can only be used in ${command}`);
      parsed.hasValues = false;
      continue;
    }
    const value = options[++at];
    if (value === undefined) throw syntaxError();
    if (option === 'match') parsed.pattern = value;
    else if (option === 'count') parsed.count = Number(integer(value));
    else if (option === 'type' && of === 'database') parsed.type = keyword(value);
    else throw syntaxError();
    if (parsed.count < 1) throw syntaxError();
    if (parsed.type !== null && !TYPES.includes(parsed.type))
      throw new CommandError(`ERR unknown type name '${untilNul(value.slice(0, 128))}'`);
  }
  return parsed;
}
