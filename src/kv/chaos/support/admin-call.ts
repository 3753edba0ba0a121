/**
 * Sends one admin request and classifies the response. Bypasses QuorateClient, whose retries would hide bad responses.
 */
import { codeOf, jsonOf, NoResponseError, type RawResponse, rawRequest } from './raw-http.ts';

/** Error codes that any call may return under faults. */
const EXPECTED: ReadonlySet<string> = new Set([
  'conflict',
  'no_leader',
  'not_found',
  'outcome_unknown',
  'overloaded',
  'plan_impossible',
  'unavailable',
]);
const SERVER_TIMEOUT_MS = 4_000;
const REQUEST_TIMEOUT_MS = 6_000;

export interface AdminCall {
  readonly method: 'GET' | 'POST' | 'DELETE';
  /** Without a query. */
  readonly path: string;
  readonly body?: object;
  /** Additional error codes allowed for this call. */
  readonly allowedCodes?: readonly string[];
}

export type Outcome<T> =
  | { readonly kind: 'ok'; readonly value: T }
  /** Had no effect. */
  | { readonly kind: 'rejected'; readonly code: string; readonly reason: string }
  /** May have taken effect. */
  | { readonly kind: 'unknown'; readonly reason: string }
  /** Violates the API contract; the effect is unknown. */
  | { readonly kind: 'unexpected'; readonly reason: string };

export async function callAdmin<T>(endpoint: string, call: AdminCall): Promise<Outcome<T>> {
  const { method, path, body } = call;
  const headers: Record<string, string> = body === undefined ? {} : { 'Content-Type': 'application/json' };
  const content = body === undefined ? {} : { body: JSON.stringify(body) };
  try {
    const target = `${path}${path.includes('?') ? '&' : '?'}timeout=${SERVER_TIMEOUT_MS}ms`;
    return outcomeOf<T>(
      call,
      await rawRequest(endpoint, target, { method, headers, ...content, timeoutMs: REQUEST_TIMEOUT_MS }),
    );
  } catch (error) {
    if (!(error instanceof NoResponseError)) throw error;
    return error.sent
      ? { kind: 'unknown', reason: error.message }
      : { kind: 'rejected', code: 'unavailable', reason: error.message };
  }
}

export function outcomeOf<T>({ method, path, allowedCodes = [] }: AdminCall, response: RawResponse): Outcome<T> {
  const { status, body } = response;
  try {
    if (status >= 200 && status < 300) return { kind: 'ok', value: jsonOf<T>(response) };
    const code = codeOf(response);
    if (code !== null && (EXPECTED.has(code) || allowedCodes.includes(code))) {
      const reason = `${code}: ${jsonOf<{ detail?: string }>(response).detail ?? ''}`;
      return code === 'outcome_unknown' ? { kind: 'unknown', reason } : { kind: 'rejected', code, reason };
    }
  } catch (error) {
    if (!(error instanceof SyntaxError)) throw error;
  }
  return { kind: 'unexpected', reason: `${method} ${path} returned ${status} ${body.toString('utf8').slice(0, 300)}` };
}
