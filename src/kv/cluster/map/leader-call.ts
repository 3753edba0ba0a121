/** Calls the leader of a Raft group, following redirects and retrying until a deadline. */
import * as z from 'zod';
import type { GroupId, NodeId } from '../../../raft/index.ts';
import type { Span } from '../../api/telemetry/tracing.ts';
import type { Deadline } from '../rpc/deadline.ts';
import { Retry, type RetryOptions, type RetryPolicy } from '../rpc/retry.ts';
import { defineMethod, type Method, type RpcMethod } from '../rpc/typed-rpc.ts';
import type { LeaderCache } from './leader-cache.ts';

/** A result, or a redirect. `unknown` is true if the request may have been applied nevertheless. */
export type LeaderResponse<T> =
  | { readonly ok: true; readonly value: T }
  | { readonly ok: false; readonly leader: NodeId | null; readonly unknown?: boolean | undefined };

export type LeaderMethod<Request, T> = RpcMethod<Request, LeaderResponse<T>>;

const redirect = z.object({ ok: z.literal(false), leader: z.string().nullable(), unknown: z.boolean().optional() });

/** Declares a method that responds with `value` or with a redirect. */
export function defineLeaderMethod<Request, T>(
  id: Method,
  request: z.ZodType<Request>,
  value: z.ZodType<T>,
): LeaderMethod<Request, T> {
  return defineMethod<Request, LeaderResponse<T>>(
    id,
    request,
    z.union([z.object({ ok: z.literal(true), value }), redirect]),
  );
}

export interface LeaderCallOptions extends RetryOptions {
  readonly leaders: Pick<LeaderCache, 'candidate' | 'hint' | 'invalidate'>;
}

interface LeaderCall<Request, T> {
  readonly group: GroupId;
  /** The nodes to try in turn while the leader is unknown. */
  readonly members: () => readonly NodeId[];
  readonly method: LeaderMethod<Request, T>;
  /** Builds the request for an attempt with the given timeout and receiver. */
  readonly request: (attemptMs: number, to: NodeId) => Request;
  /** If false, the call ends with the first attempt whose outcome is unknown. */
  readonly idempotent: boolean;
  readonly deadline: Deadline;
  readonly policy: RetryPolicy;
  readonly span?: Span | undefined;
}

type LeaderCallResult<T> =
  | { readonly kind: 'ok'; readonly value: T }
  /** The deadline expired. A non-idempotent request was not applied. `lastError` is the latest error reply, if any. */
  | { readonly kind: 'unavailable'; readonly lastError: string | null }
  /** A non-idempotent request may have been applied. */
  | { readonly kind: 'unknown' };

export async function callLeader<Request, T>(
  options: LeaderCallOptions,
  call: LeaderCall<Request, T>,
): Promise<LeaderCallResult<T>> {
  const { rpc, leaders } = options;
  const { group } = call;
  const retry = new Retry(options, call.deadline, call.policy, call.span);
  let lastError: string | null = null;
  let isRedirected = false;
  do {
    const to = leaders.candidate(group) ?? retry.pick(call.members().filter((node) => node !== rpc.self));
    if (to === undefined) continue;
    const result = await retry.request(to, call.method, (attemptMs) => call.request(attemptMs, to));
    const response = result.kind === 'reply' ? result.value : null;
    if (response?.ok) return { kind: 'ok', value: response.value };
    leaders.invalidate(group, to);
    const maybeApplied = response === null ? result.kind !== 'unsent' : response.unknown === true;
    if (maybeApplied && !call.idempotent) return { kind: 'unknown' };
    if (result.kind === 'error') lastError = `${to}: ${result.message}`;
    if (response?.leader != null && response.leader !== to) {
      leaders.hint(group, response.leader);
      isRedirected = true;
    }
    // Follow only the first redirect at once: two nodes may name each other.
  } while (await retry.again(isRedirected && retry.attempt === 1));
  return { kind: 'unavailable', lastError };
}
