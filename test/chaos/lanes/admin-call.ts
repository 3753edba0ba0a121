/**
 * Sends one admin request and classifies the response. Bypasses QuorateClient, whose retries would hide bad responses.
 */
import { codeOf, jsonOf, NoResponseError, type RawResponse, rawRequest } from '../../e2e/support/raw-http.js';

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
const SILENCE_MS = 6_000;

export interface AdminCall {
  readonly method: 'GET' | 'POST' | 'DELETE';
  /** Without a query. */
  readonly path: string;
  readonly body?: object;
  /** Additional error codes allowed for this call. */
  readonly mayAlso?: readonly string[];
}

export type Outcome<T> =
  | { readonly kind: 'ok'; readonly value: T }
  /** Had no effect. */
  | { readonly kind: 'refused'; readonly code: string; readonly why: string }
  /** May have taken effect. */
  | { readonly kind: 'unknown'; readonly why: string }
  /** Violates the API contract; the effect is unknown. */
  | { readonly kind: 'strange'; readonly why: string };

export async function ask<T>(endpoint: string, call: AdminCall): Promise<Outcome<T>> {
  const { method, path, body } = call;
  const headers: Record<string, string> = body === undefined ? {} : { 'Content-Type': 'application/json' };
  const content = body === undefined ? {} : { body: JSON.stringify(body) };
  try {
    const target = `${path}?timeout=${SERVER_TIMEOUT_MS}ms`;
    return outcomeOf<T>(
      call,
      await rawRequest(endpoint, target, { method, headers, ...content, timeoutMs: SILENCE_MS }),
    );
  } catch (error) {
    if (!(error instanceof NoResponseError)) throw error;
    return error.sent
      ? { kind: 'unknown', why: error.message }
      : { kind: 'refused', code: 'unavailable', why: error.message };
  }
}

export function outcomeOf<T>({ method, path, mayAlso = [] }: AdminCall, answer: RawResponse): Outcome<T> {
  const { status, body } = answer;
  try {
    if (status >= 200 && status < 300) return { kind: 'ok', value: jsonOf<T>(answer) };
    const code = codeOf(answer);
    if (code !== null && (EXPECTED.has(code) || mayAlso.includes(code))) {
      const why = `${code}: ${jsonOf<{ detail?: string }>(answer).detail ?? ''}`;
      return code === 'outcome_unknown' ? { kind: 'unknown', why } : { kind: 'refused', code, why };
    }
  } catch (error) {
    if (!(error instanceof SyntaxError)) throw error;
  }
  return { kind: 'strange', why: `${method} ${path} was answered ${status} ${body.toString('utf8').slice(0, 300)}` };
}
