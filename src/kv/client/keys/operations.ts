/** Validates operations on one key, and encodes them as single requests or as JSON for batches and transactions. */
import { slotOfKey } from '../../../shardctrl/model/slots.ts';
import { boundsFault, type CounterBounds, isBounded, isInt64 } from '../../api/data/counter.ts';
import { expiryTimeFault } from '../../api/data/expiry-time.ts';
import { logNameFault } from '../../api/data/log-keys.ts';
import { OP_METHODS } from '../../api/data/op-traits.ts';
import type { BatchOp, Op, OpName } from '../../api/index.ts';
import { IDEMPOTENCY_KEY } from '../../api/limits/cluster-limits.ts';
import { formatDuration } from '../../api/text/duration.ts';
import {
  checkedKey,
  checkedLeaseId,
  checkOptions,
  checkText,
  checkType,
  type KeyInput,
  type OptionTypes,
  TTL_OPTIONS,
  ttlForms,
  ttlMsOf,
  type ValueInput,
  valueBytes,
} from '../arguments.ts';
import type { Call } from '../calls/call.ts';
import type { ClientContext } from '../context.ts';
import { clientError } from '../errors.ts';
import { encodeKeyPath } from '../key-path.ts';
import type {
  CopyOptions,
  CounterOptions,
  EntryOptions,
  ExpiryOptions,
  IdempotentOptions,
  NewExpiry,
  ReadOptions,
  ValueOptions,
  WriteOptions,
} from '../types.ts';
import { checkNotLock } from './lock-keys.ts';

export interface Operation extends CounterBounds {
  readonly op: OpName;
  readonly key: Buffer;
  readonly value?: Buffer;
  readonly contentType?: string;
  readonly ttl?: string | undefined;
  readonly expiresAtMs?: number;
  readonly lease?: string | undefined;
  readonly by?: string;
  readonly logStamp?: string | undefined;
}

/** HTTP trims leading and trailing spaces. */
const VISIBLE_AND_SPACE = /^(?:[\x21-\x7e](?:[\x20-\x7e]*[\x21-\x7e])?)?$/;

export const EXPIRY_OPTIONS: OptionTypes<ExpiryOptions> = { ...TTL_OPTIONS, expiresAt: ['Date', 'number'] };
const INTEGER = ['number', 'bigint'];
export const COUNTER_OPTIONS: OptionTypes<CounterOptions> = { ...EXPIRY_OPTIONS, min: INTEGER, max: INTEGER };
/** A smaller `expiresAt` lies in January 1970. It was meant as a duration, and the write would delete the key. */
const MIN_UNIX_MS = 1e9;

/** @param words what `ttl` may be besides a duration */
function expiryOf(options: ExpiryOptions, ...words: string[]): Pick<Operation, 'ttl' | 'expiresAtMs'> {
  const { ttl, ttlMs, expiresAt } = options;
  if (expiresAt === undefined) {
    if (ttl !== undefined && ttlMs === undefined && words.includes(ttl)) return { ttl };
    const durationMs = ttlMsOf(options);
    return durationMs === undefined ? {} : { ttl: formatDuration(durationMs) };
  }
  if ((ttl ?? ttlMs) !== undefined) {
    throw clientError(
      'invalid_argument',
      `${ttl === undefined ? 'ttlMs' : 'ttl'} and expiresAt are mutually exclusive`,
    );
  }
  const expiresAtMs = Math.ceil(Number(expiresAt));
  const fault = expiryTimeFault(expiresAtMs);
  if (fault !== null) throw clientError('invalid_argument', `expiresAt ${fault}: ${expiresAt}`);
  if (typeof expiresAt === 'number' && expiresAtMs < MIN_UNIX_MS) {
    const detail = `expiresAt must be a Unix time in milliseconds, but ${expiresAt} looks like a duration`;
    throw clientError('invalid_argument', `${detail}; ${ttlForms(expiresAt)}`);
  }
  return { expiresAtMs };
}

/** True if the options say when the key ends, which includes `ttl: 'none'` and a lease. */
export const setsExpiry = ({ ttl, ttlMs, expiresAt, lease }: ValueOptions): boolean =>
  (ttl ?? ttlMs ?? expiresAt ?? lease) !== undefined;

function expiryOptionsOf(expiry: NewExpiry): ExpiryOptions {
  checkType('ttl', expiry, ['string', 'Date', 'Object'], `; ${ttlForms(expiry)}`);
  if (typeof expiry === 'string') return { ttl: expiry };
  if ('getTime' in expiry) return { expiresAt: expiry };
  checkOptions(expiry, EXPIRY_OPTIONS);
  if ((expiry.ttl ?? expiry.ttlMs ?? expiry.expiresAt) !== undefined) return expiry;
  throw new TypeError('touch: expected ttl, ttlMs or expiresAt');
}

function checkedInt64(name: string, value: number | bigint): bigint {
  checkType(name, value, INTEGER);
  if (typeof value === 'number' ? Number.isSafeInteger(value) : isInt64(value)) return BigInt(value);
  throw clientError('invalid_argument', `${name} must be a safe integer or a 64-bit bigint, not ${value}`);
}

function boundsOf({ min, max }: CounterOptions): CounterBounds {
  const bounds = {
    min: min === undefined ? undefined : checkedInt64('min', min),
    max: max === undefined ? undefined : checkedInt64('max', max),
  };
  const fault = boundsFault(bounds);
  if (fault !== null) throw clientError('invalid_argument', `min ${fault}`);
  return bounds;
}

/** Builders of operations, which validate their arguments. */
export const operations = {
  get: (key: KeyInput): Operation => ({ op: 'get', key: checkedKey(key) }),
  delete: (key: KeyInput): Operation => ({ op: 'delete', key: checkedKey(key) }),
  touch(key: KeyInput, expiry: NewExpiry): Operation {
    return { op: 'touch', key: checkedKey(key), ...expiryOf(expiryOptionsOf(expiry), 'none') };
  },
  put(key: KeyInput, value: ValueInput, options: ValueOptions & CopyOptions): Operation {
    const contentType = options.contentType || 'application/octet-stream';
    checkText('content type', contentType, VISIBLE_AND_SPACE, 'visible ASCII characters');
    return {
      op: 'put',
      key: checkedKey(key),
      value: valueBytes(value),
      contentType,
      lease: options.lease === undefined ? undefined : checkedLeaseId(options.lease),
      logStamp: options.logStamp,
      ...expiryOf(options, 'keep', 'none'),
    };
  },
  incr(key: KeyInput, by: number | bigint, options: CounterOptions): Operation {
    const amount = String(checkedInt64('by', by));
    return { op: 'incr', key: checkedKey(key), by: amount, ...boundsOf(options), ...expiryOf(options) };
  },
  append(log: KeyInput, value: ValueInput, options: EntryOptions): Operation {
    const { key, ...entry } = { ...operations.put(log, value, options), ...expiryOf(options, 'none') };
    const fault = logNameFault(key);
    if (fault !== null) throw clientError(fault.code, fault.detail);
    return { ...entry, op: 'append', key };
  },
} satisfies Record<OpName, unknown>;

export const keyJson = (key: Buffer) => ({ key: key.toString('base64'), key_encoding: 'base64' }) as const;

export const operationJson = (operation: Operation): Op => batchOpJson(operation) as Op;

function batchOpJson(operation: Operation, ifMatch?: string, ifNoneMatch?: string, idempotencyKey?: string): BatchOp {
  const { op, key, value, contentType, ttl, expiresAtMs, lease, by, min, max } = operation;
  const encoding = value && 'base64';
  return {
    op,
    key: key.toString('base64'),
    key_encoding: 'base64',
    value: value?.toString('base64'),
    encoding,
    content_type: contentType,
    ttl,
    expires_at: expiresAtMs,
    lease,
    by,
    min: min?.toString(),
    max: max?.toString(),
    log_stamp: operation.logStamp,
    if_match: ifMatch,
    if_none_match: ifNoneMatch,
    idempotency_key: idempotencyKey,
  } as BatchOp;
}

/** Returns the given idempotency key, a new one, or undefined if it is disabled. */
export function idempotencyKeyOf(context: ClientContext, { idempotencyKey }: IdempotentOptions): string | undefined {
  if (typeof idempotencyKey !== 'string') return idempotencyKey === false ? undefined : context.newId();
  // axios silently strips invalid characters, which could make two keys equal and suppress the second write.
  checkText('idempotency key', idempotencyKey, IDEMPOTENCY_KEY, '1 to 128 visible ASCII characters');
  return idempotencyKey;
}

/** Returns the query parameters and headers that select the consistency of a read. */
export function readMode(context: ClientContext, { consistency, maxStalenessMs }: ReadOptions) {
  checkText('consistency', consistency, /^(linearizable|session|stale)$/, 'linearizable, session or stale');
  const query: string[] = [];
  if (consistency !== undefined && consistency !== 'linearizable') query.push(`consistency=${consistency}`);
  if (maxStalenessMs !== undefined) query.push(`max_staleness=${maxStalenessMs}ms`);
  const sessionToken = consistency === 'session' ? context.session.token : null;
  return { query, headers: sessionToken === null ? {} : { 'X-Quorate-Session': sessionToken } };
}

/** Returns the path of a key, and adds its encoding to `query` if necessary. */
function pathOf(key: Buffer, query: string[]): string {
  const { path, base64url } = encodeKeyPath(key);
  if (base64url) query.unshift('enc=b64url');
  return `/v1/kv/${path}`;
}

export function readCall(context: ClientContext, operation: Operation, options: ReadOptions): Call {
  const { query, headers } = readMode(context, options);
  const toOp = query.length === 0 ? () => operationJson(operation) : undefined;
  const slot = slotOfKey(operation.key);
  return { method: 'GET', path: pathOf(operation.key, query), query, headers, slot, safety: 'read', toOp };
}

function conditionHeaders({ ifMatch, ifNoneMatch }: WriteOptions): Record<string, string> {
  checkText('revision in ifMatch', ifMatch, /^(?:[0-9]+|\*)$/, 'digits or *');
  checkText('value of ifNoneMatch', ifNoneMatch, /^\*$/, '*');
  if (ifMatch === undefined) return ifNoneMatch === undefined ? {} : { 'If-None-Match': ifNoneMatch };
  if (ifNoneMatch !== undefined)
    throw clientError('invalid_argument', 'ifMatch and ifNoneMatch are mutually exclusive');
  return { 'If-Match': ifMatch === '*' ? '*' : `"${ifMatch}"` };
}

export function writeCall(context: ClientContext, operation: Operation, options: WriteOptions): Call {
  const { op, key, value, contentType, ttl, expiresAtMs, lease, by, min, max } = operation;
  const { ifMatch, ifNoneMatch } = options;
  checkNotLock(context, op, key);
  const method = OP_METHODS[op];
  const query = method === 'POST' ? [`op=${op}`] : [];
  if (by !== undefined) query.push(`by=${by}`);
  if (min !== undefined) query.push(`min=${min}`);
  if (max !== undefined) query.push(`max=${max}`);
  if (ttl !== undefined) query.push(`ttl=${ttl}`);
  if (expiresAtMs !== undefined) query.push(`expires_at=${expiresAtMs}`);
  if (lease !== undefined) query.push(`lease=${lease}`);
  const headers = conditionHeaders(options);
  if (contentType !== undefined) headers['Content-Type'] = contentType;
  const idempotencyKey = idempotencyKeyOf(context, options);
  const path = pathOf(key, query);
  const slot = slotOfKey(key);
  const bound = ifMatch !== undefined && ifMatch !== '*';
  if (idempotencyKey !== undefined) headers['Idempotency-Key'] = idempotencyKey;
  // Without a key, only a revision makes a retry safe: "exists" and "does not exist" can become true again.
  const safety = idempotencyKey !== undefined ? 'keyed' : bound ? 'guarded' : 'once';
  const toOp: Call['toOp'] = (call) => batchOpJson(operation, ifMatch, ifNoneMatch, call.headers!['Idempotency-Key']);
  return {
    method,
    path,
    query,
    headers,
    body: value,
    slot,
    lease,
    bound,
    safety,
    // A put with a lease is a transaction that waits for others of that lease, and would hold up a whole batch.
    toOp: lease === undefined ? toOp : undefined,
    hasRandomKey: idempotencyKey !== undefined && idempotencyKey !== options.idempotencyKey,
    isUnordered: op === 'append' || isBounded(operation),
  };
}
