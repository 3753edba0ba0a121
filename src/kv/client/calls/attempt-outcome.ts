/** Classifies one attempt by whether the request may have been applied, which decides whether a retry is safe. */
import { type Problem, readProblem, unexpectedResponse } from '../errors.js';
import { type HttpResponse, NotSent, TlsFailure } from '../transport/http-send.js';
import type { Attempt } from './call.js';

export type AttemptOutcome =
  | { readonly kind: 'done'; readonly response: HttpResponse }
  /** Permanent failure; a retry would not help. */
  | { readonly kind: 'rejected'; readonly problem: Problem }
  /** Temporary failure, definitely not applied (no connection, 421, 429, 503). Always safe to retry. */
  | { readonly kind: 'definite'; readonly problem: Problem; readonly retryAfterMs: number | null }
  /** Possibly applied (500, 504, lost connection, timeout). Safe to retry only if the call is idempotent. */
  | { readonly kind: 'uncertain'; readonly problem: Problem; readonly internalError: boolean };

function retryAfterMs(response: HttpResponse): number | null {
  const text = response.headers['retry-after'];
  return text !== undefined && /^\d{1,6}$/.test(text) ? Number(text) * 1000 : null;
}

function classifyProblem(problem: Problem, response: HttpResponse): AttemptOutcome {
  switch (problem.code) {
    case 'no_leader':
    case 'slot_moving':
    case 'unavailable':
    case 'wrong_shard':
      // Ignore Retry-After: the server has already waited, and another node may succeed.
      return { kind: 'definite', problem, retryAfterMs: null };
    case 'overloaded':
      return { kind: 'definite', problem, retryAfterMs: retryAfterMs(response) };
    case 'outcome_unknown':
      return { kind: 'uncertain', problem, internalError: false };
    case 'internal':
      return { kind: 'uncertain', problem, internalError: true };
    default:
      return { kind: 'rejected', problem };
  }
}

export function classifyAttempt(attempt: Attempt): AttemptOutcome {
  const { base } = attempt;
  if (attempt.kind === 'failure') {
    const { error } = attempt;
    const cause = error instanceof Error ? error.message : String(error);
    const problem: Problem = {
      code: 'unavailable',
      status: 0,
      detail: `request to ${base} failed: ${cause}`,
      retryable: !(error instanceof TlsFailure),
    };
    return error instanceof NotSent
      ? { kind: 'definite', problem, retryAfterMs: null }
      : { kind: 'uncertain', problem, internalError: false };
  }
  const { response } = attempt;
  if ((response.status >= 200 && response.status < 300) || response.status === 304) return { kind: 'done', response };
  const problem = readProblem(response);
  if (problem !== null) return classifyProblem(problem, response);
  if (response.status === 501) {
    const detail = `${base} runs an older version that does not support this request`;
    return { kind: 'rejected', problem: { code: 'upgrade_required', status: 501, detail } };
  }
  // Probably a proxy. After a 5xx the request may still have reached a node.
  return response.status >= 500
    ? { kind: 'uncertain', problem: unexpectedResponse(base, response), internalError: false }
    : { kind: 'rejected', problem: unexpectedResponse(base, response) };
}
