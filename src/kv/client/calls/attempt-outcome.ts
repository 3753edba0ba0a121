/** Classifies the way in which an attempt has ended. docs/design/routing.md has the same table. */
import { type Problem, readProblem, withOrigin } from '../errors.ts';
import { type HttpResponse, NotSent, TlsFailure } from '../transport/http-send.ts';
import type { Attempt } from './call.ts';

interface Consequences {
  /** If true, only an idempotent call is retried. */
  readonly maybeApplied: boolean;
  /**
   * How long to retry. Every retry goes to another node, if there is one.
   *   - `deadline`: until the call's deadline.
   *   - `each address`: until every address has failed in such a way. One bad address must not fail a call.
   *   - `few`: a few times, because the cause is probably a bug.
   */
  readonly retry: 'deadline' | 'each address' | 'few' | 'never';
}

const ENDINGS = {
  /** The name did not resolve, or no connection was established. */
  notSent: { maybeApplied: false, retry: 'deadline' },
  untrusted: { maybeApplied: false, retry: 'each address' },
  /** A timeout, a reset or an incomplete response, after the request may have been sent. */
  interrupted: { maybeApplied: true, retry: 'deadline' },
  /** A node cannot serve the request now, or a proxy limits the rate. */
  declined: { maybeApplied: false, retry: 'deadline' },
  /** A node has reached a limit that a retry is unlikely to cure. Another node may have room. */
  full: { maybeApplied: false, retry: 'each address' },
  /** A node, or a proxy in front of it, gave up waiting. */
  undecided: { maybeApplied: true, retry: 'deadline' },
  /** A node reported an internal error, or its response cannot be decoded. */
  broken: { maybeApplied: true, retry: 'few' },
  rejected: { maybeApplied: false, retry: 'never' },
  wrongCluster: { maybeApplied: false, retry: 'deadline' },
  /** A redirect or a 4xx status from something other than a node. */
  foreignRejection: { maybeApplied: false, retry: 'each address' },
  /** A 2xx status without a node's headers. A proxy may have forwarded the request and replaced the response. */
  foreignSuccess: { maybeApplied: true, retry: 'each address' },
} satisfies Record<string, Consequences>;

export interface FailedAttempt extends Consequences {
  readonly problem: Problem;
  /** The least delay before a retry. */
  readonly retryAfterMs: number;
}

const ended = (ending: keyof typeof ENDINGS, problem: Problem, retryAfterMs = 0): FailedAttempt => ({
  ...ENDINGS[ending],
  problem,
  retryAfterMs,
});

/** For a successful response that cannot be decoded. */
export const undecodable = (problem: Problem, base: string): FailedAttempt =>
  ended('broken', withOrigin(problem, base));

/**
 * For a rejected token, if the client has another one or may get one soon. The code is that of an outage: if the call
 * reaches its deadline meanwhile, a watch, a waiting lock or a backup must not take that for a revocation.
 */
export const awaitingToken = (problem: Problem): FailedAttempt =>
  ended('declined', { ...problem, code: 'unavailable', retryable: true });

/** False for a response that a proxy or an unrelated server has produced. */
export function isFromNode({ headers }: HttpResponse): boolean {
  const isEventStream = headers['content-type']?.startsWith('text/event-stream') === true;
  return isEventStream || (headers['x-quorate-epoch'] ?? headers['x-quorate-shard']) !== undefined;
}

/**
 * True if the node belongs to no cluster, and so can serve nothing. The shard map can list the address of such a node,
 * for example after its disk was replaced.
 */
export const isOutsideCluster = ({ status, headers }: HttpResponse): boolean =>
  status === 503 && headers['x-quorate-epoch'] === '0' && headers['x-quorate-cluster'] === undefined;

function retryAfterMs(response: HttpResponse): number {
  const text = response.headers['retry-after'];
  return text !== undefined && /^\d{1,6}$/.test(text) ? Number(text) * 1000 : 0;
}

function classifyProblem(problem: Problem, response: HttpResponse): FailedAttempt {
  // Every node would respond the same until an operator frees space.
  if (problem.reason === 'disk_full') return ended('rejected', problem);
  if (problem.reason === 'watch_limit') return ended('full', problem);
  switch (problem.code) {
    case 'no_leader':
    case 'slot_moving':
    case 'unavailable':
    case 'wrong_shard':
      // Ignore Retry-After: the server has already waited, and another node may succeed.
      return ended('declined', problem);
    case 'overloaded':
      return ended('declined', problem, retryAfterMs(response));
    case 'wrong_cluster':
      return ended('wrongCluster', { ...problem, retryable: true });
    case 'outcome_unknown':
      return ended('undecided', problem);
    case 'internal':
      return ended('broken', problem);
    default:
      // With 408, the request did not arrive in time.
      return ended(response.status === 408 ? 'declined' : 'rejected', problem);
  }
}

function classifyForeign(base: string, response: HttpResponse): FailedAttempt {
  const { status } = response;
  const detail = `unexpected status ${status} from ${base}: is it a Quorate node?`;
  const problem = (code: Problem['code']): Problem => ({ code, status, detail, retryable: true });
  if (status === 429) return ended('declined', problem('overloaded'), retryAfterMs(response));
  if (status === 413) {
    return ended('rejected', { code: 'value_too_large', status, detail: `a proxy at ${base} limits the request size` });
  }
  if (status === 501) {
    const detail = `${base} does not support this request`;
    return ended('rejected', { code: 'upgrade_required', status, detail });
  }
  // A proxy may have forwarded the request before any of these, even before 503 or 408.
  if (status >= 500 || status === 408) return ended('undecided', problem('unavailable'));
  if (status < 300) return ended('foreignSuccess', problem('internal'));
  const code = status === 401 ? 'unauthenticated' : status === 403 ? 'permission_denied' : 'internal';
  return ended('foreignRejection', problem(code));
}

/** Returns null if the attempt has succeeded. */
export function classifyAttempt(attempt: Attempt): FailedAttempt | null {
  const { base } = attempt;
  if (attempt.kind === 'failure') {
    const { error } = attempt;
    const cause = error instanceof Error ? error.message : String(error);
    const detail = `request to ${base} failed: ${cause}`;
    const problem: Problem = { code: 'unavailable', status: 0, detail, retryable: true };
    if (error instanceof TlsFailure) return ended('untrusted', problem);
    return ended(error instanceof NotSent ? 'notSent' : 'interrupted', problem);
  }
  if (attempt.kind === 'misdirected') {
    const { status, cluster } = attempt;
    const detail = `${base} belongs to another cluster, ${cluster}`;
    // The other cluster may have executed the request if X-Quorate-Cluster was not set, or a proxy removed it.
    const ending = status === 421 || status === 401 || status === 403 ? 'wrongCluster' : 'undecided';
    return ended(ending, { code: 'wrong_cluster', status: 421, detail, retryable: true });
  }
  const { response } = attempt;
  if (!isFromNode(response)) return classifyForeign(base, response);
  if (response.status < 300) return null;
  const problem = readProblem(response);
  return problem === null ? classifyForeign(base, response) : classifyProblem(withOrigin(problem, base), response);
}
