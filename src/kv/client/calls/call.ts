/** A call to the cluster, and the attempts that are made for it. */
import type { BatchOp, ErrorCode, OpResult } from '../../api/index.ts';
import type { HttpRequest, HttpResponse } from '../transport/http-send.ts';
import type { ActiveTrace } from './active-trace.ts';

/**
 * Why a call can be retried after an attempt that may have been applied.
 *   - `read`: it changes nothing.
 *   - `keyed`: it has an idempotency key.
 *   - `guarded`: it has `If-Match` with a revision, and revisions are never reused.
 *   - `repeatable`: it is naturally idempotent.
 *   - `once`: it cannot be retried.
 */
type RetrySafety = 'read' | 'keyed' | 'guarded' | 'repeatable' | 'once';

export interface Call extends Pick<HttpRequest, 'method' | 'body' | 'stream'> {
  readonly path: string;
  /** Encoded `name=value` pairs, without `timeout`. */
  readonly query?: readonly string[];
  readonly headers?: HttpRequest['headers'];
  /** Omitted for a request that any node can serve. */
  readonly slot?: number | undefined;
  readonly safety: RetrySafety;
  /** The id of the lease that the call uses. See `Credentials`. */
  readonly lease?: string | undefined;
  /** Errors that describe the present state, so that it no longer matters whether an earlier attempt was applied. */
  readonly conclusive?: readonly ErrorCode[];
  /** Called for each failed attempt that may have been applied, or may still be. */
  readonly onUncertain?: (() => void) | undefined;
  /** How long the node may hold the request before it responds. Each attempt gets this on top of its timeout. */
  readonly waitMs?: number;
  /** False for routes that never wait, and so take no `?timeout=`. */
  readonly sendTimeout?: boolean;
  /** After a timeout or error response, give the next attempt all the remaining time. */
  readonly longRunning?: boolean;
  /** The call is slow by design, so even its first attempt gets all the time. */
  readonly isSlow?: boolean;
  /** The call contains a revision or a cursor, so it fails instead of following the client to another cluster. */
  readonly bound?: boolean;
  /** The node for the first attempt. */
  readonly prefer?: string | undefined;
  /** A node to skip in the first attempt. */
  readonly avoid?: string | null;
  /** Returns the call as an operation of a batch, if it may be coalesced. Requires `slot`. */
  readonly toOp?: ((call: Call) => BatchOp) | undefined;
  /** The client has drawn the call's idempotency key, so it may replace the key until the call is first sent. */
  readonly hasRandomKey?: boolean;
  /** The call may share a batch with other writes of its key, and such a batch runs them all at once. */
  readonly isUnordered?: boolean;
  /** For a batch: returns the attempt of one of its operations instead, if that operation should be retried. */
  readonly review?: (attempt: Attempt) => Attempt;
}

export interface CallResponse extends HttpResponse {
  /** Replaces the body if the call succeeded within a batch. */
  readonly result?: OpResult;
}

export interface AttemptPlan extends Pick<HttpRequest, 'timeoutMs' | 'signal'> {
  /** The node of the previous attempt, or null for the first. */
  readonly avoid: string | null;
  /** No attempt of the call has been made yet. */
  readonly isFirst?: boolean;
  /** The node to use, instead of the directory's choice. */
  readonly base?: string | undefined;
  /** The cluster that the attempt is meant for, or null if no node has responded yet. */
  readonly cluster: string | null;
  /** The header `Authorization`. */
  readonly authorization: string | undefined;
  readonly connectMs: number;
  /** Determines `?timeout=`, which must be identical for all attempts with one idempotency key. */
  readonly nominalMs: number;
  /** The application's span when the call began. */
  readonly trace: ActiveTrace | undefined;
}

export type Attempt =
  | { readonly kind: 'response'; readonly base: string; readonly response: CallResponse }
  /** A node of another cluster responded. */
  | { readonly kind: 'misdirected'; readonly base: string; readonly status: number; readonly cluster: string }
  | { readonly kind: 'failure'; readonly base: string; readonly error: unknown };

export function jsonBody(value: unknown): { readonly headers: Record<string, string>; readonly body: Buffer } {
  return { headers: { 'Content-Type': 'application/json' }, body: Buffer.from(JSON.stringify(value)) };
}
