/** The commands on strings. Every value that is not a collection is a string, whatever its content type. */

import { collectionTypeOf } from '../../api/format/collection-codec.ts';
import type { Condition, KvOutcome } from '../../api/index.ts';
import { checkValueBytes } from '../keyspace/limits.ts';
import {
  type Deadline,
  expiryOf,
  KEPT_EXPIRY,
  type Snapshot,
  STRING_CONTENT_TYPE,
  type Workspace,
} from '../keyspace/workspace.ts';
import { type Bytes, CommandError, OK, type Reply, toBuffer } from '../protocol/reply.ts';
import { MAX_VALKEY_BULK_BYTES } from '../protocol/request-parser.ts';
import {
  addIntegers,
  arityError,
  deadlineOf,
  integer,
  invalidExpireTime,
  keyword,
  syntaxError,
  TIME_UNITS,
  type TimeUnit,
} from './arguments.ts';
import { ALL_KEYS, type Args, type Command, type DirectCall, defineCommands } from './definition.ts';
import { addLongDoubles, longDouble } from './long-double.ts';

const PAIRS = { first: 1, last: -1, step: 2 };
const CONDITIONS = {
  none: { kind: 'none' },
  nx: { kind: 'absent' },
  xx: { kind: 'exists' },
} as const satisfies Record<string, Condition>;

/** A call of SET or of one of its older forms. */
interface Assignment {
  readonly value: Bytes;
  readonly condition: keyof typeof CONDITIONS;
  readonly deadline: Deadline | 'keep' | null;
  readonly returnsOld: boolean;
}

const plainly = (value: Bytes): Assignment => ({ value, condition: 'none', deadline: null, returnsOld: false });
const isTimeUnit = (option: string): option is TimeUnit => Object.hasOwn(TIME_UNITS, option);

function positiveDeadline(args: Args, time: Bytes, unit: TimeUnit, nowMs: number): Deadline {
  const value = integer(time);
  if (value <= 0n) throw invalidExpireTime(args);
  return deadlineOf(args, value, unit, nowMs);
}

/**
 * Parses the options of SET or GETEX from `start` on. An option may be repeated, but not combined with a rival.
 * @param flags the options without a value
 */
function parseOptions(args: Args, start: number, flags: readonly string[], nowMs: number) {
  const chosen: { condition?: string; expiry?: string; get?: string } = {};
  let time: Bytes | undefined;
  for (let at = start; at < args.length; at++) {
    const option = keyword(args[at]!);
    if (isTimeUnit(option) && at + 1 < args.length) time = args[++at];
    else if (option === 'ifeq' && flags.includes('nx'))
      throw new CommandError('ERR syntax error: IFEQ is not supported; use WATCH or a script');
    else if (!flags.includes(option)) throw syntaxError();
    const kind = option === 'get' ? 'get' : option === 'nx' || option === 'xx' ? 'condition' : 'expiry';
    if ((chosen[kind] ?? option) !== option) throw syntaxError();
    chosen[kind] = option;
  }
  const deadline = time === undefined ? null : positiveDeadline(args, time, chosen.expiry as TimeUnit, nowMs);
  return { ...chosen, deadline };
}

function parseSet(args: Args, nowMs: number): Assignment {
  if (args.length === 3) return plainly(args[2]!);
  const { condition = 'none', expiry, get, deadline } = parseOptions(args, 3, ['nx', 'xx', 'get', 'keepttl'], nowMs);
  return {
    value: args[2]!,
    condition: condition as Assignment['condition'],
    deadline: expiry === 'keepttl' ? 'keep' : deadline,
    returnsOld: get !== undefined,
  };
}

const parseSetEx = (unit: TimeUnit) => (args: Args, nowMs: number) => ({
  ...plainly(args[3]!),
  deadline: positiveDeadline(args, args[2]!, unit, nowMs),
});

function assigning(
  name: string,
  arity: number,
  parse: (args: Args, nowMs: number) => Assignment,
  replyTo = (isSet: boolean): Reply => (isSet ? OK : null),
): Omit<Command, 'family'> {
  return {
    name,
    arity,
    access: 'readwrite',
    run(db, args) {
      const key = args[1]!;
      const { value, condition, deadline, returnsOld } = parse(args, db.nowMs);
      const old = returnsOld ? db.string(key) : null;
      checkValueBytes(value.length, db.valueBytes);
      const isSet = condition === 'none' || db.exists(key) === (condition === 'xx');
      if (isSet && deadline === 'keep') db.update(key, value);
      else if (isSet && deadline !== 'keep') db.set(key, value, deadline);
      return returnsOld ? old : replyTo(isSet);
    },
    direct(args, { nowMs, valueBytes }) {
      const { value, condition, deadline, returnsOld } = parse(args, nowMs);
      if (returnsOld || (deadline !== 'keep' && deadline !== null && deadline.atMs <= nowMs)) return null;
      checkValueBytes(value.length, valueBytes);
      return {
        request: (key, idempotency) => ({
          kind: 'put',
          key,
          value: toBuffer(value),
          contentType: STRING_CONTENT_TYPE,
          condition: CONDITIONS[condition],
          idempotency,
          ...(deadline === 'keep' ? KEPT_EXPIRY : expiryOf(deadline, nowMs)),
        }),
        reply: ([outcome]) => replyTo(outcome!.kind === 'stored'),
      };
    },
  };
}

function incrementing(name: string, arity: number, amount: (args: Args) => bigint): Omit<Command, 'family'> {
  return {
    name,
    arity,
    access: 'readwrite',
    run(db, args) {
      const by = amount(args);
      const sum = addIntegers(integer(db.string(args[1]!) ?? '0'), by);
      db.update(args[1]!, String(sum));
      return sum;
    },
    direct(args) {
      const by = amount(args);
      return {
        request: (key, idempotency) => ({ kind: 'incr', key, by, ttlMs: 0, condition: CONDITIONS.none, idempotency }),
        // The store rejects a hash, a non-number and an overflow alike, so `run` must determine the error.
        reply: ([outcome]) => (outcome!.kind === 'incremented' ? BigInt(outcome!.value) : undefined),
      };
    },
  };
}

function negated(amount: bigint): bigint {
  if (amount === -(2n ** 63n)) throw new CommandError('ERR decrement would overflow');
  return -amount;
}

function directGet(_args: Args, { nowMs }: Pick<Snapshot, 'nowMs'>): DirectCall {
  const replyTo = (outcome: KvOutcome): Reply | undefined => {
    if (outcome.kind !== 'found') return null;
    const hasExpired = outcome.expiresAtMs !== undefined && outcome.expiresAtMs <= nowMs;
    return hasExpired || collectionTypeOf(outcome.contentType) !== null ? undefined : outcome.value.toString('latin1');
  };
  return {
    request: (key) => ({ kind: 'get', key, consistency: 'linearizable', maxStalenessMs: null }),
    reply: ([outcome]) => replyTo(outcome!),
  };
}

function setPairs(db: Workspace, args: Args, onlyIfAbsent: boolean): boolean {
  if (args.length % 2 === 0) throw arityError(keyword(args[0]!));
  for (let at = 1; at < args.length; at += 2) {
    checkValueBytes(args[at + 1]!.length, db.valueBytes);
    if (onlyIfAbsent && db.exists(args[at]!)) return false;
  }
  for (let at = 1; at < args.length; at += 2) db.set(args[at]!, args[at + 1]!, null);
  return true;
}

function getEx(db: Workspace, args: Args): Reply {
  const key = args[1]!;
  const { expiry, deadline } = parseOptions(args, 2, ['persist'], db.nowMs);
  const value = db.string(key);
  if (value === null) return null;
  if (expiry !== undefined && (expiry !== 'persist' || db.deadline(key) !== null)) db.expire(key, deadline);
  return value;
}

function getRange(db: Workspace, [, key, from, to]: Args): Reply {
  const [start, end] = [Number(integer(from!)), Number(integer(to!))];
  const value = db.string(key!) ?? '';
  if (start < 0 && end < 0 && start > end) return '';
  const position = (index: number): number => (index < 0 ? Math.max(0, value.length + index) : index);
  return value.slice(position(start), position(end) + 1);
}

function setRange(db: Workspace, [, key, at, part]: Args): Reply {
  const offset = Number(integer(at!));
  if (offset < 0) throw new CommandError('ERR offset is out of range');
  const old = db.string(key!) ?? '';
  if (part === '') return old.length;
  const end = offset + part!.length;
  if (end > MAX_VALKEY_BULK_BYTES)
    throw new CommandError('ERR string exceeds maximum allowed size (proto-max-bulk-len)');
  checkValueBytes(end, db.valueBytes);
  db.update(key!, old.slice(0, offset).padEnd(offset, '\0') + part + old.slice(end));
  return Math.max(old.length, end);
}

export const STRING_COMMANDS = defineCommands('string', [
  { name: 'get', arity: 2, access: 'read', run: (db, [, key]) => db.string(key!), direct: directGet },
  assigning('set', -3, parseSet),
  assigning('setnx', 3, (args) => ({ ...plainly(args[2]!), condition: 'nx' }), Number),
  assigning('setex', 4, parseSetEx('ex')),
  assigning('psetex', 4, parseSetEx('px')),
  assigning('getset', 3, (args) => ({ ...plainly(args[2]!), returnsOld: true })),
  {
    name: 'getdel',
    arity: 2,
    access: 'readwrite',
    run(db, [, key]) {
      const value = db.string(key!);
      db.delete(key!);
      return value;
    },
  },
  { name: 'getex', arity: -2, access: 'readwrite', run: getEx },
  {
    name: 'mget',
    arity: -2,
    keys: ALL_KEYS,
    access: 'read',
    run: (db, args) => args.slice(1).map((key) => (db.isCollection(key) ? null : db.string(key))),
  },
  { name: 'mset', arity: -3, keys: PAIRS, access: 'readwrite', run: (db, args) => setPairs(db, args, false) && OK },
  { name: 'msetnx', arity: -3, keys: PAIRS, access: 'readwrite', run: (db, args) => Number(setPairs(db, args, true)) },
  incrementing('incr', 2, () => 1n),
  incrementing('decr', 2, () => -1n),
  incrementing('incrby', 3, (args) => integer(args[2]!)),
  incrementing('decrby', 3, (args) => negated(integer(args[2]!))),
  {
    name: 'incrbyfloat',
    arity: 3,
    access: 'readwrite',
    run(db, [, key, amount]) {
      const sum = addLongDoubles(longDouble(db, db.string(key!) ?? '0'), longDouble(db, amount!));
      db.update(key!, sum);
      return sum;
    },
  },
  {
    name: 'append',
    arity: 3,
    access: 'readwrite',
    run(db, [, key, suffix]) {
      const value = (db.string(key!) ?? '') + suffix;
      db.update(key!, value);
      return value.length;
    },
  },
  { name: 'strlen', arity: 2, access: 'read', run: (db, [, key]) => db.stringLength(key!) },
  { name: 'getrange', arity: 4, access: 'read', run: getRange },
  { name: 'setrange', arity: 4, access: 'readwrite', run: setRange },
]);
