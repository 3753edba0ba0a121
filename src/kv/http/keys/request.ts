/**
 * Parses the URL and headers of `/v1/kv/{key}`, so that an invalid request is rejected before its body is read.
 */

import { createHash } from 'node:crypto';
import type * as z from 'zod';
import { DURATION_MS_MAX, KEY_BYTES_MAX } from '../../api/cluster-limits.js';
import type { KvRequest, RequestContext } from '../../api/index.js';
import type { Condition, Idempotency, ReadMode } from '../../api/keys.js';
import type { ApiOperation } from '../../api/request-observers.js';
import { fail } from '../../api/result.js';
import {
  durationParameter,
  encodingParameter,
  type Parsed,
  parseQuery,
  pathEnd,
  type Query,
  TIMEOUT_MS_DEFAULT,
  textParameter,
  timeoutParameter,
} from '../server/query.js';
import {
  CONTENT_TYPE_DEFAULT,
  checkBodyHeaders,
  headerText,
  parseCondition,
  parseContentType,
  parseIdempotencyKey,
  parseNoForward,
  type RequestHeaders,
  requestIdOf,
} from '../server/request-headers.js';
import { methodNotAllowed, type Rejection } from '../server/response.js';
import { decodeKey } from './key-text.js';

export const KV_PATH = '/v1/kv/';

/** One HTTP method on a key. The operations are listed in operations.ts. */
export interface KeyOperation {
  readonly method: string;
  /** The `operation` label in metrics and logs. */
  readonly name: ApiOperation;
  readonly summary: string;
  /** A write accepts conditions and an idempotency key. */
  readonly isWrite: boolean;
  /** Whether the request body is read. Otherwise it is ignored. */
  readonly hasBody?: boolean;
  /** The accepted query parameters. The schemas serve only OpenAPI: for speed, values are parsed by hand. */
  readonly query: Record<string, z.ZodType>;
  /** The OpenAPI responses other than errors, by status. */
  responses(): Record<number, object>;
  /** Builds the service request, taking ownership of `body`. Parses any parameter that `KvHead` does not cover. */
  request(head: KvHead, body: Buffer): KvRequest | Rejection;
}

/** A parsed request without its body. */
export interface KvHead extends ReadMode {
  readonly ok: true;
  readonly operation: KeyOperation;
  readonly key: Buffer;
  readonly query: Query;
  readonly context: RequestContext;
  /** The raw header of a read. */
  readonly ifNoneMatch: string | null;
  readonly condition: Condition;
  readonly idempotencyKey: string | null;
  readonly contentType: string;
  /** 0 if no `ttl` was given. */
  readonly ttlMs: number;
}

const NO_CONDITION: Condition = { kind: 'none' };

/** `target` is the path and query exactly as received, without normalization. */
type HeadParser = (method: string, target: string, headers: RequestHeaders) => KvHead | Rejection;

/** Creates a parser that selects among `operations` by HTTP method. */
export function createHeadParser(operations: readonly KeyOperation[]): HeadParser {
  const routes = new Map(
    operations.map((operation) => [operation.method, { operation, parameters: new Set(Object.keys(operation.query)) }]),
  );
  const allow = [...routes.keys()].join(', ');
  return (method, target, headers) => {
    const route = routes.get(method);
    if (route === undefined) return methodNotAllowed(method, allow);
    return parseHead(route.operation, route.parameters, target, headers);
  };
}

function parseHead(
  operation: KeyOperation,
  parameters: ReadonlySet<string>,
  target: string,
  headers: RequestHeaders,
): KvHead | Rejection {
  const end = pathEnd(target);
  const query = parseQuery(target, end, parameters);
  if (!query.ok) return query;
  const base64url = encodingParameter(query.value);
  if (!base64url.ok) return base64url;
  const source = base64url.value ? KEY_BASE64URL : KEY_LITERAL;
  const decoded = decodeKey(target, KV_PATH.length, end, source);
  if (!decoded.ok) return decoded;
  if (decoded.key.length === 0) return fail('invalid_key', 'the key is empty; it must be 1 to 1,024 bytes');
  const context = parseContext(query.value, headers);
  if (!context.ok) return context;
  const parse = operation.isWrite ? parseWrite : parseRead;
  return parse(operation, decoded.key, query.value, headers, context.value);
}

const KEY_LITERAL = { plusIsSpace: false, base64url: false, what: 'the key', bytesMax: KEY_BYTES_MAX };
const KEY_BASE64URL = { ...KEY_LITERAL, base64url: true };

export function parseContext(query: Query, headers: RequestHeaders): Parsed<RequestContext> {
  let timeoutMs = TIMEOUT_MS_DEFAULT;
  if (query.size > 0) {
    const timeout = timeoutParameter(query);
    if (!timeout.ok) return timeout;
    timeoutMs = timeout.value;
  }
  const noForward = parseNoForward(headers);
  if (!noForward.ok) return noForward;
  return { ok: true, value: { timeoutMs, noForward: noForward.value, requestId: requestIdOf(headers) } };
}

const LINEARIZABLE: Parsed<ReadMode> = { ok: true, value: { consistency: 'linearizable', maxStalenessMs: null } };

export function parseReadMode(query: Query): Parsed<ReadMode> {
  if (query.size === 0) return LINEARIZABLE;
  const level = textParameter(query, 'consistency');
  if (!level.ok) return level;
  const staleness = durationParameter(query, 'max_staleness', DURATION_MS_MAX, '36500d');
  if (!staleness.ok) return staleness;
  switch (level.value) {
    case 'stale':
      return { ok: true, value: { consistency: 'stale', maxStalenessMs: staleness.value } };
    case 'lease':
    case 'session':
      return fail('not_implemented', `consistency=${level.value} is not implemented; use linearizable or stale`);
    case null:
    case 'linearizable':
      if (staleness.value === null) return LINEARIZABLE;
      return fail('invalid_argument', 'max_staleness requires consistency=stale');
    default:
      return fail('invalid_argument', 'consistency must be linearizable, lease, session or stale');
  }
}

function parseRead(
  operation: KeyOperation,
  key: Buffer,
  query: Query,
  headers: RequestHeaders,
  context: RequestContext,
): KvHead | Rejection {
  const mode = parseReadMode(query);
  if (!mode.ok) return mode;
  if (headers['if-match'] !== undefined) {
    return fail('invalid_argument', 'If-Match applies only to writes; use If-None-Match for reads');
  }
  return {
    ok: true,
    operation,
    key,
    query,
    context,
    consistency: mode.value.consistency,
    maxStalenessMs: mode.value.maxStalenessMs,
    ifNoneMatch: headerText(headers, 'if-none-match') ?? null,
    condition: NO_CONDITION,
    idempotencyKey: null,
    contentType: CONTENT_TYPE_DEFAULT,
    ttlMs: 0,
  };
}

function parseWrite(
  operation: KeyOperation,
  key: Buffer,
  query: Query,
  headers: RequestHeaders,
  context: RequestContext,
): KvHead | Rejection {
  const rejection = operation.hasBody ? checkBodyHeaders(headers) : null;
  if (rejection !== null) return rejection;
  const ttl = durationParameter(query, 'ttl', DURATION_MS_MAX, '36500d');
  if (!ttl.ok) return ttl;
  const condition = parseCondition(headers);
  if (!condition.ok) return condition;
  const idempotencyKey = parseIdempotencyKey(headers);
  if (!idempotencyKey.ok) return idempotencyKey;
  const contentType = parseContentType(headers);
  if (!contentType.ok) return contentType;
  return {
    ok: true,
    operation,
    key,
    query,
    context,
    consistency: 'linearizable',
    maxStalenessMs: null,
    ifNoneMatch: null,
    condition: condition.value,
    idempotencyKey: idempotencyKey.value,
    contentType: contentType.value,
    ttlMs: ttl.value ?? 0,
  };
}

/**
 * Returns the request's idempotency key and fingerprint, or null if it has no key. `payload` must hold all arguments of
 * the operation other than TTL, condition and content type. Fingerprints are stored, so their input must not change.
 */
export function idempotencyOf(head: KvHead, payload: Buffer | string): Idempotency | null {
  if (head.idempotencyKey === null) return null;
  const { condition } = head;
  const revision = condition.kind === 'revision' ? condition.revision : '';
  // JSON keeps the boundaries between the fields unambiguous.
  const text = JSON.stringify([head.operation.method, head.ttlMs, condition.kind, revision, head.contentType]);
  const digest = createHash('sha256').update(text).update(payload).digest();
  return { key: head.idempotencyKey, fingerprint: new Uint8Array(digest.subarray(0, 16)) };
}

export function valueTooLarge(valueBytes: number): Rejection {
  return fail('value_too_large', `the value must be at most ${valueBytes} bytes`);
}
