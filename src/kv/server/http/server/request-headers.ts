/** Parses request headers: conditions, idempotency key, content type, cluster and request id. */

import type { Condition } from '../../../api/data/keys.ts';
import { CONTENT_TYPE, IDEMPOTENCY_KEY } from '../../../api/limits/cluster-limits.ts';
import { type ApiError, fail } from '../../../api/result.ts';
import type { Parsed } from './query.ts';
import type { Rejection } from './response.ts';

/** Headers by lower-case name, as in `http.IncomingHttpHeaders`. */
export type RequestHeaders = Readonly<Record<string, string | readonly string[] | undefined>>;

export const CONTENT_TYPE_DEFAULT = 'application/octet-stream';

const REQUEST_ID = /^[\x21-\x7e]{1,128}$/;
/**
 * A proxy that compresses a response marks its ETag as weak, and clients send that back. RFC 9110 would never let it
 * match, but it still names exactly one revision.
 */
const REVISION_TAG = /^(?:W\/)?"(0|[1-9][0-9]*)"$/;

const NONE: Parsed<Condition> = { ok: true, value: { kind: 'none' } };
const EXISTS: Parsed<Condition> = { ok: true, value: { kind: 'exists' } };
const ABSENT: Parsed<Condition> = { ok: true, value: { kind: 'absent' } };

export function headerText(headers: RequestHeaders, name: string): string | undefined {
  const value = headers[name];
  return typeof value === 'string' || value === undefined ? value : value.join(', ');
}

/** Parses the condition of a write: `If-Match: "<revision>"`, `If-Match: *`, `If-None-Match: *` or none. */
export function parseCondition(headers: RequestHeaders): Parsed<Condition> {
  const match = headerText(headers, 'if-match');
  const noneMatch = headerText(headers, 'if-none-match');
  if (match === undefined && noneMatch === undefined) return NONE;
  if (match !== undefined && noneMatch !== undefined) {
    return fail('invalid_argument', 'If-Match and If-None-Match are mutually exclusive');
  }
  if (noneMatch !== undefined) {
    return noneMatch === '*' ? ABSENT : fail('invalid_argument', 'If-None-Match must be * on a write');
  }
  if (match === '*') return EXISTS;
  const digits = REVISION_TAG.exec(match ?? '')?.[1];
  if (digits === undefined) {
    return fail('invalid_argument', 'If-Match must be * or one quoted revision, such as "42"');
  }
  return { ok: true, value: revisionCondition(Number(digits)) };
}

/** Clamps the revision to the safe integers. No key has a larger one, so the write fails with 412 as it should. */
export function revisionCondition(revision: number): Condition {
  return { kind: 'revision', revision: Math.min(revision, Number.MAX_SAFE_INTEGER) };
}

/** Returns the key with `scope` before it. The value is null if the header is absent. */
export function parseIdempotencyKey(headers: RequestHeaders, scope: string): Parsed<string | null> {
  const key = headerText(headers, 'idempotency-key');
  if (key === undefined) return { ok: true, value: null };
  if (IDEMPOTENCY_KEY.test(key)) return { ok: true, value: scope + key };
  return fail('invalid_argument', 'Idempotency-Key must be 1 to 128 visible ASCII characters');
}

export function parseContentType(type: string | undefined): Parsed<string> {
  if (type === undefined || type === '') return { ok: true, value: CONTENT_TYPE_DEFAULT };
  if (!CONTENT_TYPE.test(type)) {
    return fail('invalid_argument', 'Content-Type must be at most 256 visible ASCII characters');
  }
  return { ok: true, value: type };
}

/** Rejects a partial or encoded body, which would be stored as if it were the value. Returns null otherwise. */
export function checkBodyHeaders(headers: RequestHeaders): Rejection | null {
  if (headers['content-range'] !== undefined) {
    return fail('invalid_argument', 'Content-Range is not supported; send the whole value');
  }
  const encoding = headerText(headers, 'content-encoding');
  if (encoding === undefined || encoding === '' || encoding.toLowerCase() === 'identity') return null;
  const detail = 'Content-Encoding is not supported: values are stored and returned unchanged; omit the header';
  return {
    ...fail('invalid_argument', detail),
    problem: { status: 415, title: 'Unsupported content encoding' },
    headers: ['Accept-Encoding', 'identity'],
  };
}

/**
 * Rejects a request that names another cluster than `clusterId`. A node that has not joined a cluster yet rejects every
 * name, because it could join another cluster while the request waits.
 */
export function checkCluster(named: string | undefined, clusterId: string | null): ApiError | null {
  if (!named || named === clusterId) return null;
  return clusterId === null
    ? { code: 'unavailable', detail: 'this node has not joined a cluster yet' }
    : { code: 'wrong_cluster', detail: `this node belongs to cluster ${clusterId}, not to ${named.slice(0, 64)}` };
}

export function parseNoForward(headers: RequestHeaders): Parsed<boolean> {
  const text = headerText(headers, 'x-quorate-no-forward');
  if (text === undefined || text === '0') return { ok: true, value: false };
  return text === '1' ? { ok: true, value: true } : fail('invalid_argument', 'X-Quorate-No-Forward must be 0 or 1');
}

/** True if a read's `If-None-Match` is `*` or lists the revision, compared weakly (RFC 9110 section 13.1.2). */
export function matchesRevision(noneMatch: string, revision: string): boolean {
  if (noneMatch === '*') return true;
  for (const part of noneMatch.split(',')) {
    const tag = part.trim();
    if ((tag.startsWith('W/') ? tag.slice(2) : tag) === `"${revision}"`) return true;
  }
  return false;
}

let requestCount = 0;
/** Distinguishes processes in merged logs. */
const processPrefix = `${process.pid.toString(36)}-${Math.floor(performance.timeOrigin).toString(36)}-`;

/** Returns the client's `X-Request-Id` if it is safe to log, or else generates an id. */
export function requestIdOf(headers: RequestHeaders): string {
  const given = headers['x-request-id'];
  if (typeof given === 'string' && REQUEST_ID.test(given)) return given;
  requestCount += 1;
  return processPrefix + requestCount.toString(36);
}

/** Returns the name of the first conditional header that is present, for routes that must not silently ignore one. */
export const conditionHeader = (headers: RequestHeaders): string | undefined =>
  ['if-match', 'if-none-match'].find((name) => headers[name] !== undefined);
