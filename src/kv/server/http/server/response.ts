/** Builds JSON and error responses as plain data, so that real sockets and simulated clients receive the same bytes. */

import { isUtf8 } from 'node:buffer';
import { nodeOfWorker } from '../../../../raft/transport/worker-id.ts';
import { ERRORS } from '../../../api/errors.ts';
import type { ApiError, Failure } from '../../../api/index.ts';

export interface HttpResponse {
  readonly status: number;
  /** Present in a problem document. */
  readonly code?: ApiError['code'];
  /** Alternating names and values, which `writeHead` accepts without copying. Includes `X-Quorate-Epoch`. */
  readonly headers: string[];
  /** A string is sent as UTF-8. */
  readonly body: string | Buffer;
  /** If present, sent instead of `body`. */
  readonly stream?: ResponseStream;
}

/** A response body of unknown length, pulled at the pace of the client. */
export interface ResponseStream {
  /** Resolves to the next chunk, or to null at the end. Never called concurrently. */
  next(): Promise<string | null>;
  /** Releases the stream's resources and makes `next` resolve to null. May be called repeatedly. */
  close(): void;
  /** True after `close`, which also happens when the caller loses its access. */
  isClosed?(): boolean;
}

/** An error found by the HTTP layer before it calls a service. */
export interface Rejection extends Failure {
  readonly problem?: ProblemOptions;
  /** Extra headers such as `Allow`, as alternating names and values. */
  readonly headers?: readonly string[];
}

export function methodNotAllowed(method: string, allow: string): Rejection {
  const detail = `method ${method} is not allowed; use ${allow}`;
  return { ok: false, error: { code: 'method_not_allowed', detail }, headers: ['Allow', allow] };
}

let lastEpoch = -1;
let lastEpochText = '';

/** Formats the epoch. Cached, because every response carries it and it rarely changes. */
export function epochText(epoch: number): string {
  if (epoch !== lastEpoch) {
    lastEpoch = epoch;
    lastEpochText = String(epoch);
  }
  return lastEpochText;
}

export const jsonResponse = (status: number, body: string | Buffer, epoch: number): HttpResponse =>
  bodyResponse(status, 'application/json; charset=utf-8', body, epoch);

export function bodyResponse(status: number, contentType: string, body: string | Buffer, epoch: number): HttpResponse {
  const headers = [
    'Content-Type',
    contentType,
    'Content-Length',
    String(Buffer.byteLength(body)),
    'X-Quorate-Epoch',
    epochText(epoch),
  ];
  return { status, headers, body };
}

export interface ProblemOptions {
  /** Overrides the error code's status, for protocol errors such as 408 and 431. */
  readonly status?: number;
  readonly title?: string;
  /** Additional fields, such as `checks` of `/readyz`. */
  readonly extra?: Readonly<Record<string, unknown>>;
}

/** Replaces the matches of `characters`, a global pattern for one UTF-16 code unit, with JSON escapes. */
export const escapeInJson = (json: string, characters: RegExp): string =>
  json.replace(characters, (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`);

const NON_ASCII = /[\u0080-\uffff]/g;

function keyFields(key: Buffer): { key: string; key_encoding: string } {
  const encoding = isUtf8(key) ? 'utf8' : 'base64';
  return { key: key.toString(encoding), key_encoding: encoding };
}

/** Serializes an RFC 9457 problem document. Its media type has no charset, so it is ASCII, which no client can misread. */
export function problemJson(error: ApiError, options: ProblemOptions = {}): string {
  const definition = ERRORS[error.code];
  const json = JSON.stringify({
    type: `urn:quorate:error:${error.code}`,
    title: options.title ?? definition.title,
    status: options.status ?? definition.status,
    detail: error.detail,
    code: error.code,
    retryable: definition.retryable,
    // JSON.stringify omits undefined fields.
    shard: error.shard,
    slot: error.slot,
    epoch: error.epoch,
    leader: error.leader && nodeOfWorker(error.leader),
    phase: error.phase,
    reason: error.reason,
    outage_ms: error.outageMs,
    resume_after: error.resumeAfter,
    ...(error.key && keyFields(error.key)),
    ...options.extra,
  });
  return escapeInJson(json, NON_ASCII);
}

/** `Retry-After` is 1 s, the shortest delay it can express. */
export function problemResponse(error: ApiError, epoch: number, options: ProblemOptions = {}): HttpResponse {
  const status = options.status ?? ERRORS[error.code].status;
  const body = problemJson(error, options);
  const { headers } = bodyResponse(status, 'application/problem+json', body, epoch);
  if (status === 401) headers.push('WWW-Authenticate', 'Bearer realm="quorate"');
  if (status === 503 || status === 429) headers.push('Retry-After', '1');
  return { status, headers, body, code: error.code };
}

export function noSuchPath(target: string, epoch: number): HttpResponse {
  const path = target.split('?', 1)[0]!;
  return problemResponse({ code: 'not_found', detail: `no such path: ${path.slice(0, 200)}` }, epoch);
}

export const internalError = (epoch: number): HttpResponse =>
  problemResponse({ code: 'internal', detail: 'internal error; search the node log for the request id' }, epoch);

export function rejectionResponse(rejection: Rejection, epoch: number): HttpResponse {
  const response = problemResponse(rejection.error, epoch, rejection.problem);
  if (rejection.headers !== undefined) response.headers.push(...rejection.headers);
  return response;
}

/** Returns the headers by lower-case name. No response repeats a header. */
export function headersRecord(response: HttpResponse): Record<string, string> {
  const record: Record<string, string> = {};
  for (let i = 0; i + 1 < response.headers.length; i += 2) {
    record[response.headers[i]!.toLowerCase()] = response.headers[i + 1]!;
  }
  return record;
}

export const EMPTY_BODY = Buffer.alloc(0);
