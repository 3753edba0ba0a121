/** The route `/v1/txn`: comparisons and two branches of operations, applied atomically across shards. */

import * as z from 'zod';
import { LEVEL_6 } from '../../../../shardctrl/model/feature-level.ts';
import { hashTagEnd } from '../../../../shardctrl/model/slots.ts';
import { boundedArray, component, named } from '../../../api/admin/schemas.ts';
import { type Requirement, toRead, toReadLog, toRun } from '../../../api/auth/access.ts';
import { hasPrefix } from '../../../api/data/key-range.ts';
import { isReadOnly } from '../../../api/data/keys.ts';
import { mirrorOf } from '../../../api/data/mirror-keys.ts';
import { opResultSchema, opSchema } from '../../../api/data/ops.ts';
import { keysInRanges } from '../../../api/data/range-tally.ts';
import type { Compare, KvOutcome, KvRequest, KvService, Op, TxnOutcome, TxnRequest } from '../../../api/index.ts';
import { READ_COPIES, UNLIMITED } from '../../../api/limits/allowance.ts';
import {
  MAX_NARROW_TXN_KEYS,
  MAX_TXN_JSON_VALUES,
  MAX_TXN_KEYS,
  MAX_TXN_LIST_LENGTH,
  MAX_TXN_RESULT_BYTES,
  txnRecordedBytesMax,
} from '../../../api/limits/cluster-limits.ts';
import { fail, ok, type Result } from '../../../api/result.ts';
import { parseOps, renderResult } from '../data/ops.ts';
import { defineRoute } from '../data/route.ts';
import { waitForRoom } from '../data/wait-for-room.ts';
import { IDEMPOTENCY_HEADER, json } from '../server/openapi-parts.ts';
import { conditionHeader, parseIdempotencyKey } from '../server/request-headers.ts';
import { jsonResponse, problemResponse } from '../server/response.ts';
import { txnFingerprint } from './fingerprint.ts';
import { MAX_LIMIT } from './list-request.ts';
import { compareSchema, parseCompares } from './txn-compare.ts';
import { withCombinedIncrements } from './txn-increments.ts';

/** See `reservationFor`. */
const FEW_KEYS = 8;
const BYTES_PER_KEY = 128 * 1024;
const RECENT_FACTOR = 32;

const branchSchema = boundedArray(opSchema, MAX_TXN_LIST_LENGTH).optional();
const txnSchema = named(
  'Txn',
  z.strictObject({
    compare: boundedArray(compareSchema, MAX_TXN_LIST_LENGTH).optional(),
    success: branchSchema,
    failure: branchSchema,
  }),
);
const txnResults = component('TxnResults', { succeeded: z.boolean(), results: z.array(opResultSchema) });

type ParsedTxn = Pick<TxnRequest, 'compare' | 'ranges' | 'idempotency' | 'limitsStoredBytes'> &
  Record<'success' | 'failure', readonly KvRequest[]>;

export const txnRoute = defineRoute({
  name: 'txn',
  method: 'POST',
  path: '/v1/txn',
  summary: `Compare, then run one of two branches atomically, on up to ${MAX_TXN_KEYS} keys of any shards`,
  query: {},
  headers: IDEMPOTENCY_HEADER,
  body: txnSchema,
  jsonValuesMax: MAX_TXN_JSON_VALUES,
  responses: () => ({ 200: json('Whether all comparisons held, and the results of the branch taken', txnResults) }),
  errors: [
    'invalid_key',
    'key_too_large',
    'conflict',
    'not_a_number',
    'out_of_range',
    'lease_not_found',
    'lease_full',
    'lock_held',
    'log_protected',
    'read_only',
    'quota_exceeded',
    'upgrade_required',
    'wrong_shard',
    'outcome_unknown',
  ],
  parse({ headers, valueBytes, idempotencyScope }, body) {
    const header = conditionHeader(headers);
    if (header !== undefined) return fail('invalid_argument', `a transaction takes no ${header} header; use compare`);
    const idempotencyKey = parseIdempotencyKey(headers, idempotencyScope);
    if (!idempotencyKey.ok) return idempotencyKey;
    const compares = parseCompares(body.compare ?? [], valueBytes);
    if (!compares.ok) return compares;
    const { compare, ranges } = compares.value;
    const success = parseBranch(body.success ?? [], 'success', valueBytes, idempotencyScope);
    if (!success.ok) return success;
    const failure = parseBranch(body.failure ?? [], 'failure', valueBytes, idempotencyScope);
    if (!failure.ok) return failure;
    const size = sizeOf(compare, success.value, failure.value);
    if (size > MAX_TXN_KEYS) {
      return fail('invalid_body', `compare, success and failure: have ${size} keys; the limit is ${MAX_TXN_KEYS}`);
    }
    const idempotency =
      idempotencyKey.value === null ? null : { key: idempotencyKey.value, fingerprint: txnFingerprint(body) };
    const txn = {
      compare,
      success: success.value,
      failure: failure.value,
      idempotency,
      ...(ranges.length > 0 && { ranges }),
    };
    const stray = strayCopy(txn);
    if (stray !== null) return fail('invalid_body', `${stray}.log_stamp: needs a batch instead of a transaction`);
    return ok(size > MAX_NARROW_TXN_KEYS ? { ...txn, limitsStoredBytes: true } : txn);
  },
  // A retry that gets a recorded response needs no other check: its fingerprint proves that it names the same keys.
  permission: requirementsOf,
  keyOf: firstKeyOf,
  operations: ({ compare, ranges = [], success, failure }) =>
    compare.length + ranges.length + Math.max(success.length, failure.length),
  async run(kv, txn, call) {
    const { context, valueBytes, respond } = call;
    // A transaction of many keys counts as several requests, or it would be a way around a role's rate limit.
    if (txn.limitsStoredBytes) context.allowance?.countOperations(Math.floor(longestList(txn) / MAX_NARROW_TXN_KEYS));
    if (txn.ranges !== undefined) {
      // Each range costs about as much as the pages that would list it.
      context.allowance?.countOperations(txn.ranges.length - 1 + Math.floor(keysInRanges(txn.ranges) / MAX_LIMIT));
    }
    const key = firstKeyOf(txn);
    const reservation = (context.allowance ?? UNLIMITED).reservation(`txn results ${key && kv.shardOf(key)}`);
    const beforeLargeRead = () => waitForRoom(reservation, READ_COPIES * kv.maxReadBytes, call, requirementsOf(txn));
    const request = isReadOnly(txn) ? { ...txn, idempotency: null, beforeLargeRead } : markMirror(kv, txn);
    const bytes = (): number => reservationFor(request, valueBytes, reservation.recentBytes);
    const error = reservation.trySet(bytes()) ? null : await waitForRoom(reservation, bytes, call, requirementsOf(txn));
    if (error !== null) return respond(problemResponse(error, kv.epoch()));
    const outcome = await withCombinedIncrements(request, (combined) => kv.transact(combined, context));
    const readBytes = bytesRead(outcome);
    reservation.record(readBytes);
    if (outcome.kind === 'failed') return respond(problemResponse(outcome.error, kv.epoch()));
    const ops = outcome.succeeded ? txn.success : txn.failure;
    const render = (result: KvOutcome, i: number): string => (i === 0 ? '' : ',') + renderResult(ops[i]!.key, result);
    const [head, tail] = [`{"succeeded":${outcome.succeeded},"results":[`, ']}'];
    if (readBytes <= MAX_TXN_RESULT_BYTES)
      return respond(jsonResponse(200, head + outcome.results.map(render).join('') + tail, kv.epoch()));
    // Joining the results of a large read as strings would copy all values twice more than `READ_COPIES` allows for.
    const results = outcome.results.map((result, i) => Buffer.from(render(result, i)));
    respond(jsonResponse(200, Buffer.concat([Buffer.from(head), ...results, Buffer.from(tail)]), kv.epoch()));
  },
});

/** Counts the distinct keys and the new entries of logs. A result of at most `MAX_NARROW_TXN_KEYS` may be too high. */
function sizeOf(compare: readonly Compare[], success: readonly KvRequest[], failure: readonly KvRequest[]): number {
  const most = compare.length + 2 * (success.length + failure.length);
  if (most <= MAX_NARROW_TXN_KEYS) return most;
  const entries = Math.max(success.filter(isAppend).length, failure.filter(isAppend).length);
  return new Set([...compare, ...success, ...failure].map(nameOf)).size + entries;
}

/** Lets a mirror's transaction write its read-only prefix. Below feature level 6, no prefix is read-only. */
function markMirror(kv: KvService, txn: TxnRequest): TxnRequest {
  const mirroredPrefix = mirrorOf(txn);
  if (mirroredPrefix === null) return txn;
  const success = txn.success.map((op) => (op.kind === 'copy' ? { ...op, isMirrored: true } : op));
  return { ...txn, success, ...(kv.requireLevel(LEVEL_6, 'a mirror') === null && { mirroredPrefix }) };
}

/**
 * Names a copy of a log's record that is not a mirror's, or returns null. Such a copy may have to raise the log's
 * counter, which the transaction has not locked.
 */
function strayCopy(txn: ParsedTxn): string | null {
  for (const branch of ['success', 'failure'] as const) {
    const isStray = ({ kind, key }: KvRequest): boolean => {
      if (kind !== 'copy') return false;
      const prefix = mirrorOf(txn);
      return prefix === null || !hasPrefix(key, prefix);
    };
    const index = txn[branch].findIndex(isStray);
    if (index >= 0) return `${branch}[${index}]`;
  }
  return null;
}

/**
 * Returns the bytes to reserve for a transaction. A committed result cannot be dropped, so this is at least the largest
 * possible result. A read-only transaction can return more, and enlarges its reservation before it does.
 *
 * The reservation also limits concurrency, because a replica applies nothing else while it loads a transaction's
 * values. More is therefore reserved for many keys, or if the client's recent results were large. Keys beyond the limit
 * of a narrow transaction add nothing, because the shards limit what a wide transaction loads.
 */
function reservationFor(txn: TxnRequest, valueBytes: number, recentBytes = MAX_TXN_RESULT_BYTES): number {
  const { success, failure, idempotency } = txn;
  const gets = Math.max(...[success, failure].map((ops) => ops.filter(({ kind }) => kind === 'get').length));
  const keys = Math.min(longestList(txn), MAX_NARROW_TXN_KEYS);
  return Math.max(
    Math.min(gets * valueBytes, idempotency === null ? MAX_TXN_RESULT_BYTES : txnRecordedBytesMax(gets)),
    gets === 0 ? 0 : RECENT_FACTOR * recentBytes,
    (keys - FEW_KEYS) * BYTES_PER_KEY,
  );
}

const longestList = ({ compare, success, failure }: TxnRequest): number =>
  Math.max(compare.length, success.length, failure.length);

function firstKeyOf({ compare, success, failure }: ParsedTxn): Buffer | undefined {
  return (compare[0] ?? success[0] ?? failure[0])?.key;
}

function requirementsOf({ compare, ranges = [], success, failure }: ParsedTxn): Requirement[] {
  const ops = [...success, ...failure];
  const logs = new Set(ops.filter(isAppend).map(nameOf));
  // A token that may only append can still state the position that it expects. It cannot compare with other values
  // than numbers, or it could test guesses at the value of any key under its prefix.
  const isOfCounter = (test: Compare): boolean =>
    logs.size > 0 && logs.has(nameOf(test)) && (!('value' in test) || isCount(test.value));
  const compared = compare.map((test) => (isOfCounter(test) ? toReadLog(test.key) : toRead(test.key)));
  return [...compared, ...ranges.map(toRead), ...ops.map(toRun)];
}

const isCount = (value: Buffer): boolean => /^\d{1,19}$/.test(value.toString('latin1', 0, 20));

function bytesRead(outcome: TxnOutcome): number {
  if (outcome.kind === 'failed') return outcome.error.code === 'value_too_large' ? MAX_TXN_RESULT_BYTES : 0;
  return outcome.results.reduce((sum, result) => sum + (result.kind === 'found' ? result.value.length : 0), 0);
}

const nameOf = ({ key }: { readonly key: Buffer }): string => key.toString('latin1');

function parseBranch(inputs: readonly Op[], field: string, valueBytes: number, scope: string): Result<KvRequest[]> {
  const ops = parseOps(inputs, field, valueBytes, undefined, scope);
  if (!ops.ok || inputs.length === 0) return ops;
  const written = new Map<string, KvRequest>();
  for (const [i, op] of ops.value.entries()) {
    if (op.kind === 'get') continue;
    const name = nameOf(op);
    const earlier = written.get(name);
    const isRepeatable = op.kind === 'append' || op.kind === 'incr';
    if (earlier !== undefined && !(isRepeatable && earlier.kind === op.kind))
      return fail('invalid_body', `${field}[${i}].key: is written twice in this branch`);
    written.set(name, op);
  }
  return ops.value.some(isAppend) ? rankAppends(ops.value, field) : ops;
}

/** Tells each append how many others of its log come before and after it. */
function rankAppends(ops: readonly KvRequest[], field: string): Result<KvRequest[]> {
  const appends = ops.filter(isAppend);
  const tag = hashTagOf(appends[0]!.key);
  const stray = appends.find(({ key }) => !hashTagOf(key).equals(tag));
  if (stray !== undefined)
    return fail('invalid_body', `${field}[${ops.indexOf(stray)}].key: the logs of a branch must share one hash tag`);
  const byLog = new Map<string, KvRequest[]>(appends.map((op) => [nameOf(op), []]));
  for (const op of appends) byLog.get(nameOf(op))!.push(op);
  const ranked = (op: KvRequest): KvRequest => {
    if (!isAppend(op)) return op;
    const all = byLog.get(nameOf(op))!;
    const earlier = all.indexOf(op);
    return { ...op, earlier, later: all.length - 1 - earlier };
  };
  return ok(ops.map(ranked));
}

const isAppend = (op: KvRequest): op is KvRequest & { readonly kind: 'append' } => op.kind === 'append';

const hashTagOf = (log: Buffer): Buffer => log.subarray(log.indexOf('{'), hashTagEnd(log));
