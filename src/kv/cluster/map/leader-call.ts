/** Calls the leader of a Raft group, following redirects and retrying until a deadline. */
import * as z from 'zod';
import type { Clock, GroupId, NodeId } from '../../../raft/index.js';
import type { Span } from '../../api/tracing.js';
import { ERROR_BACKOFF_MS, type Rpc } from '../rpc/rpc.js';
import { defineMethod, type Method, type RpcMethod } from '../rpc/typed-rpc.js';
import { delay, timedOut } from '../rpc/waiting.js';
import type { LeaderCache } from './leader-cache.js';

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

export interface LeaderCallOptions {
  readonly clock: Clock;
  readonly rpc: Rpc;
  readonly leaders: Pick<LeaderCache, 'candidate' | 'hint' | 'invalidate'>;
}

interface LeaderCall<Request, T> {
  readonly group: GroupId;
  /** The nodes to try in turn while the leader is unknown. */
  readonly members: () => readonly NodeId[];
  readonly method: LeaderMethod<Request, T>;
  /** Builds the request for an attempt with the given timeout. */
  readonly request: (attemptMs: number) => Request;
  /** If false, the call ends with the first attempt whose outcome is unknown. */
  readonly idempotent: boolean;
  /** Timeout of the whole call. */
  readonly timeoutMs: number;
  /** Timeout of the first attempt. Multiplied by `attemptGrowth` whenever an attempt times out. */
  readonly attemptMs: number;
  readonly attemptGrowth: number;
  readonly retryDelayMs: number;
  readonly span?: Span | undefined;
}

type LeaderCallResult<T> =
  | { readonly kind: 'ok'; readonly value: T }
  /** The deadline passed. A non-idempotent request was not applied. `lastError` is the latest error reply, if any. */
  | { readonly kind: 'unavailable'; readonly lastError: string | null }
  /** A non-idempotent request may have been applied. */
  | { readonly kind: 'unknown' };

export async function callLeader<Request, T>(
  { clock, rpc, leaders }: LeaderCallOptions,
  call: LeaderCall<Request, T>,
): Promise<LeaderCallResult<T>> {
  const { group, method, retryDelayMs } = call;
  const deadlineMs = clock.monotonicMs() + call.timeoutMs;
  let { attemptMs } = call;
  let lastError: string | null = null;
  for (let attempt = 1; ; attempt++) {
    const startMs = clock.monotonicMs();
    const timeoutMs = Math.max(1, Math.min(attemptMs, deadlineMs - startMs));
    const to = leaders.candidate(group, call.members(), attempt);
    let delayMs = retryDelayMs;
    if (to !== null) {
      const result = await rpc.request(to, method, call.request(timeoutMs), timeoutMs, call.span);
      const response = result.kind === 'reply' ? result.value : null;
      if (response?.ok) return { kind: 'ok', value: response.value };
      leaders.invalidate(group, to);
      const maybeApplied = response === null ? result.kind !== 'unsent' : response.unknown === true;
      if (maybeApplied && !call.idempotent) return { kind: 'unknown' };
      if (timedOut(clock.monotonicMs() - startMs, attemptMs)) attemptMs *= call.attemptGrowth;
      if (result.kind === 'error') {
        lastError = `${to}: ${result.message}`;
        delayMs = Math.min(ERROR_BACKOFF_MS, deadlineMs - clock.monotonicMs());
      } else if (response?.leader != null && response.leader !== to) {
        leaders.hint(group, response.leader);
        // Follow only the first redirect at once: two nodes may name each other.
        if (attempt === 1) delayMs = 0;
      }
    }
    if (clock.monotonicMs() + retryDelayMs >= deadlineMs) return { kind: 'unavailable', lastError };
    if (delayMs > 0) await delay(clock, delayMs);
  }
}
