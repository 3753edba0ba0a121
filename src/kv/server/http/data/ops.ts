/** Converts the operations of a batch or transaction to requests, and renders their outcomes as JSON results. */

import { logNameFault } from '../../../api/data/log-keys.ts';
import { ERRORS } from '../../../api/errors.ts';
import { parseStamp, stampFault } from '../../../api/format/log-stamp.ts';
import type { BatchOp, Condition, KvOutcome, KvRequest, ReadMode } from '../../../api/index.ts';
import { MAX_KEY_BYTES } from '../../../api/limits/cluster-limits.ts';
import { fail, ok, type Result } from '../../../api/result.ts';
import { decodeText } from '../../../api/text/base64.ts';
import { parseExpiry } from '../keys/expiry.ts';
import { type RequestedWrite, withIdempotency } from '../keys/fingerprint.ts';
import { parseIncrement } from '../keys/increment.ts';
import { errorOf } from '../keys/key-response.ts';
import { entryMembers, expiryMember, keyMembers, recordMembers, revisionMembers } from '../keys/key-text.ts';
import { LINEARIZABLE } from '../keys/request.ts';
import { CONTENT_TYPE_DEFAULT, revisionCondition } from '../server/request-headers.ts';
import { problemJson } from '../server/response.ts';

type Encoding = 'utf8' | 'base64' | undefined;
type WriteOp = Exclude<BatchOp, { op: 'get' }>;

/** @param at the position of the object in the body, such as `ops[3]` */
export function parseKey(fields: { key: string; key_encoding?: Encoding }, at: string): Result<Buffer> {
  const key = decodeText(fields.key, fields.key_encoding);
  if (key === null) return fail('invalid_key', `${at}.key: is not valid ${fields.key_encoding ?? 'utf8'}`);
  if (key.length >= 1 && key.length <= MAX_KEY_BYTES) return ok(key);
  return fail(key.length === 0 ? 'invalid_key' : 'key_too_large', `${at}.key: must be 1 to ${MAX_KEY_BYTES} bytes`);
}

export function parseValue(
  fields: { value: string; encoding?: Encoding },
  at: string,
  maxBytes: number,
): Result<Buffer> {
  const value = decodeText(fields.value, fields.encoding);
  if (value === null) return fail('invalid_body', `${at}.value: is not valid ${fields.encoding ?? 'utf8'}`);
  if (value.length > maxBytes) return fail('value_too_large', `${at}.value: must be at most ${maxBytes} bytes`);
  return ok(value);
}

/**
 * Converts operations that have passed their schema, and checks the limits that a schema cannot express.
 * @param field the name of the array in the body
 */
export function parseOps(
  ops: readonly BatchOp[],
  field: string,
  valueBytes: number,
  mode: ReadMode = LINEARIZABLE,
  idempotencyScope = '',
): Result<KvRequest[]> {
  const requests: KvRequest[] = [];
  for (const op of ops) {
    const at = `${field}[${requests.length}]`;
    const key = parseKey(op, at);
    if (!key.ok) return key;
    if (op.op === 'get') {
      requests.push({ kind: 'get', key: key.value, ...mode });
    } else {
      const write = parseWrite(op, key.value, at, valueBytes, idempotencyScope);
      if (!write.ok) return write;
      requests.push(withIdempotency(write.value, op.idempotency_key ? idempotencyScope + op.idempotency_key : null));
    }
  }
  return ok(requests);
}

function parseWrite(op: WriteOp, key: Buffer, at: string, valueBytes: number, scope: string): Result<RequestedWrite> {
  if (op.if_match !== undefined && op.if_none_match !== undefined) {
    return fail('invalid_body', `${at}.if_match: cannot be combined with if_none_match`);
  }
  const condition = conditionOf(op);
  if (op.op === 'delete') return ok({ kind: 'delete', key, condition, idempotency: null });
  const lease = 'lease' in op && op.lease !== undefined ? op.lease + scope : undefined;
  const expiry = parseExpiry(op.op, op.ttl ?? null, op.expires_at?.toString() ?? null, at, lease);
  if (!expiry.ok) return expiry;
  switch (op.op) {
    case 'touch':
      return ok({ kind: 'touch', key, condition, idempotency: null, ...expiry.value });
    case 'incr': {
      const increment = parseIncrement(op, at);
      if (!increment.ok) return increment;
      return ok({ kind: 'incr', key, condition, idempotency: null, ...increment.value, ...expiry.value });
    }
    case 'put':
    case 'append': {
      const fault = op.op === 'append' ? logNameFault(key) : null;
      if (fault !== null) return fail(fault.code, `${at}.key: ${fault.detail}`);
      const value = parseValue(op, at, valueBytes);
      if (!value.ok) return value;
      // HTTP strips the spaces around a header value.
      const contentType = op.content_type?.trim() || CONTENT_TYPE_DEFAULT;
      const fields = { kind: op.op, key, value: value.value, contentType, condition, idempotency: null, ttlMs: 0 };
      const write = Object.assign(fields, expiry.value);
      if (op.op === 'append' || op.log_stamp === undefined) return ok(write);
      const stamp = parseStamp(op.log_stamp)!;
      const cause =
        write.lease !== undefined || write.keepsExpiry
          ? 'cannot be combined with a lease or with ttl=keep'
          : stampFault(key, write.value, stamp, write.ttlMs > 0 || write.expiresAtMs !== undefined);
      if (cause !== null) return fail('invalid_body', `${at}.log_stamp: ${cause}`);
      return ok({ ...write, kind: 'copy', stamp, isMirrored: false });
    }
  }
}

const revisionOfTag = (tag: string | number): number => Number(String(tag).replaceAll('"', ''));

const NONE: Condition = { kind: 'none' };

function conditionOf(op: WriteOp): Condition {
  if (op.if_match === undefined) return op.if_none_match === undefined ? NONE : { kind: 'absent' };
  return op.if_match === '*' ? { kind: 'exists' } : revisionCondition(revisionOfTag(op.if_match));
}

/** Returns a JSON object with everything that the status, headers and body of a single response would hold. */
export function renderResult(key: Buffer, outcome: KvOutcome, ifNoneMatch?: string | number): string {
  const shard = outcome.kind === 'failed' ? '' : `,"shard":"${outcome.shard}"`;
  const result = (status: number, members: string) => `{"status":${status},${keyMembers(key)},${members}${shard}}`;
  switch (outcome.kind) {
    case 'found': {
      const matches =
        ifNoneMatch !== undefined && (ifNoneMatch === '*' || revisionOfTag(ifNoneMatch) === outcome.revision);
      return result(matches ? 304 : 200, recordMembers(outcome, !matches));
    }
    case 'stored':
      return result(outcome.created ? 201 : 200, revisionMembers(outcome));
    case 'touched':
      return result(200, revisionMembers(outcome));
    case 'incremented':
      return result(
        200,
        `"value":"${outcome.value}","encoding":"utf8",${revisionMembers(outcome)}${expiryMember(outcome)}`,
      );
    case 'appended':
      return `{"status":200,${entryMembers(key, outcome)}${shard}}`;
    case 'deleted':
      return result(200, `"revision":"${outcome.revision}","deleted":true`);
    default: {
      const error = errorOf(outcome);
      const revision = 'revision' in outcome && outcome.revision !== null ? `"revision":"${outcome.revision}",` : '';
      return result(ERRORS[error.code].status, `${revision}"error":${problemJson(error)}`);
    }
  }
}
