/** The client's error classes, and parsing of error responses. */
import { ERRORS, type ErrorCode } from '../api/errors.ts';
import { withoutPasswords } from '../api/text/url.ts';
import type { HttpResponse } from './transport/http-send.ts';

export interface Problem {
  readonly code: ErrorCode;
  /** HTTP status, or 0 if no node responded. */
  readonly status: number;
  readonly detail: string;
  readonly retryable?: boolean;
  readonly shard?: string;
  readonly slot?: number;
  readonly epoch?: number;
  readonly leader?: string;
  readonly phase?: string;
  /**
   * With `unavailable`: `disk_full` if the shard has no disk space for the write. With `no_leader`: `shard_lost` if
   * `shard` has lost its majority, or `key_locked` if that lost shard keeps a key of another shard locked. With
   * `overloaded`: `watch_limit` if the node has no room for another reader that waits for a log.
   */
  readonly reason?: string;
  /** With the reasons `shard_lost` and `key_locked`: how long `shard` has been without a leader. */
  readonly outageMs?: number;
  /** With `log_truncated`: see `LogTruncated`. */
  readonly resumeAfter?: string;
  /** With `precondition_failed`: the key's current revision, or null if it does not exist. */
  readonly revision?: string | null;
  /** With `out_of_range`: the counter's key, as a string unless it is not valid UTF-8. */
  readonly key?: string | Buffer;
}

/** A failed call. It was not applied, unless this is the subclass `OutcomeUnknown`. */
export class QuorateError extends Error {
  override readonly name: string = 'QuorateError';
  readonly code: ErrorCode;
  readonly status: number;
  /** The same call may succeed later. */
  readonly retryable: boolean;
  readonly detail: string;
  /** See `Problem.key`. */
  declare readonly key?: string | Buffer;
  readonly problem: Problem;

  constructor(problem: Problem) {
    // Many details name an endpoint, whose URL may have the password of a proxy.
    const detail = withoutPasswords(problem.detail);
    super(detail);
    this.code = problem.code;
    this.status = problem.status;
    this.retryable = problem.retryable ?? false;
    this.detail = detail;
    if (problem.key !== undefined) this.key = problem.key;
    this.problem = { ...problem, detail };
  }
}

/** The write may have been applied, or may still be. Read the key, or retry with the same idempotency key. */
export class OutcomeUnknown extends QuorateError {
  override readonly name = 'OutcomeUnknown';
  /** Makes a retry safe for ten minutes. Null if the call had no key, or after a long suspend or a change of cluster. */
  readonly idempotencyKey: string | null;
  /**
   * Settles the commit of a `transact` or `update` by sending it again, which applies it at most once. Resolves to true
   * if it has now been applied, and to false if it never will be. Null for other calls, and if resending is not safe.
   * @throws OutcomeUnknown if there is still no answer. From eight minutes after the commit, its `resolve` is null.
   * @example const applied = await error.resolve?.({ timeoutMs: 60_000 });
   */
  readonly resolve:
    | ((options?: { timeoutMs?: number | undefined; signal?: AbortSignal | undefined }) => Promise<boolean>)
    | null;

  constructor(detail: string, idempotencyKey: string | null, resolve: OutcomeUnknown['resolve'] = null) {
    super({ code: 'outcome_unknown', status: 504, detail, retryable: idempotencyKey !== null });
    this.idempotencyKey = idempotencyKey;
    this.resolve = resolve;
  }
}

/** A log no longer has an entry that its reader should yield next. The code is `log_truncated`. */
export class LogTruncated extends QuorateError {
  override readonly name = 'LogTruncated';
  /** Pass this as `after` to skip the missing entries and continue. */
  readonly resumeAfter: string;

  constructor(detail: string, resumeAfter: string) {
    super({ code: 'log_truncated', status: ERRORS.log_truncated.status, detail });
    this.resumeAfter = resumeAfter;
  }
}

/** The lease has ended or could not be renewed, so its keys may be gone. */
export class LeaseLost extends Error {
  override readonly name = 'LeaseLost';
}

/** The lock could not be renewed, so another process may hold it. */
export class LockLost extends Error {
  override readonly name = 'LockLost';
}

/** The lock was still taken after `waitMs`. */
export class LockTimeout extends Error {
  override readonly name = 'LockTimeout';
}

/** The error that a node would return, for a request that is not sent. */
export const clientError = (code: ErrorCode, detail: string): QuorateError =>
  new QuorateError({ code, status: ERRORS[code].status, detail });

/** The error that a node would return for an increment that leaves its bounds. */
export function outOfRangeError(key: Buffer, detail: string): QuorateError {
  const text = key.toString();
  const { problem } = clientError('out_of_range', detail);
  return new QuorateError({ ...problem, key: Buffer.from(text).equals(key) ? text : Buffer.from(key) });
}

export const hasCode = (error: unknown, code: ErrorCode): boolean =>
  error instanceof QuorateError && error.code === code;

/** True if the cluster or the network failed, as opposed to the request being wrong. */
export const isTransient = (error: unknown): boolean =>
  error instanceof QuorateError &&
  (error.retryable || ERRORS[error.code].retryable || ERRORS[error.code].status >= 500);

/**
 * Names the node that has reported a problem, if another node might respond differently. The text often says "this
 * node", and the client also uses nodes that the application has never named.
 */
export function withOrigin(problem: Problem, base: string): Problem {
  const { code, detail } = problem;
  const dependsOnNode = ERRORS[code].retryable || ERRORS[code].status >= 500 || code === 'unauthenticated';
  return dependsOnNode ? { ...problem, detail: `${detail} (reported by ${base})` } : problem;
}

/** A shard that regains its majority needs up to about this long to elect a leader. */
const ELECTION_MS = 2_000;

/** True if a node reports a lost shard whose outage is already too long for a call with this timeout to wait out. */
export const outlastsTimeout = ({ outageMs }: Problem, timeoutMs: number): boolean =>
  outageMs !== undefined && outageMs + ELECTION_MS >= timeoutMs;

/** For an operation that cannot continue in the cluster that the client has moved to. */
export const clusterReplaced = (): QuorateError =>
  new QuorateError({
    code: 'wrong_cluster',
    status: 421,
    detail: 'another cluster has replaced the one in which this operation began; start it again',
    retryable: true,
  });

const isCode = (code: unknown): code is ErrorCode => typeof code === 'string' && Object.hasOwn(ERRORS, code);
const isFields = (value: unknown): value is Record<string, unknown> => typeof value === 'object' && value !== null;

/** Returns the revision in the ETag header, or null. */
export function revisionOf(response: HttpResponse): string | null {
  // A proxy that may compress responses marks their ETags as weak.
  return /^(?:W\/)?"(\d+)"$/.exec(response.headers['etag'] ?? '')?.[1] ?? null;
}

/** Parses problem+json (RFC 9457). Returns null if the response is not from a Quorate node. */
export function readProblem(response: HttpResponse): Problem | null {
  let body: unknown;
  try {
    body = JSON.parse(response.body.toString('utf8'));
  } catch {
    return null;
  }
  if (!isFields(body) || !isCode(body['code'])) return null;
  const { code, detail, title, retryable, shard, slot, epoch, leader, phase, reason, outage_ms: outageMs, key } = body;
  return {
    code,
    status: response.status,
    detail: typeof detail === 'string' ? detail : typeof title === 'string' ? title : code,
    retryable: retryable === true,
    ...(typeof shard === 'string' ? { shard } : {}),
    ...(typeof slot === 'number' ? { slot } : {}),
    ...(typeof epoch === 'number' ? { epoch } : {}),
    ...(typeof leader === 'string' ? { leader } : {}),
    ...(typeof phase === 'string' ? { phase } : {}),
    ...(typeof reason === 'string' ? { reason } : {}),
    ...(typeof outageMs === 'number' ? { outageMs } : {}),
    ...(typeof body['resume_after'] === 'string' ? { resumeAfter: body['resume_after'] } : {}),
    ...(typeof key === 'string' ? { key: body['key_encoding'] === 'base64' ? Buffer.from(key, 'base64') : key } : {}),
    ...(code === 'precondition_failed' ? { revision: revisionOf(response) } : {}),
  };
}
