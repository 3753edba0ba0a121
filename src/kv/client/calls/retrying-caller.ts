/**
 * Retries a call until it succeeds, is rejected or reaches its deadline.
 *
 * This does not use a retry library: time and jitter must be injectable for the simulator, and the result depends on
 * all earlier attempts. Once one attempt may have been applied, a later failure is `OutcomeUnknown`.
 */
import type { ClusterView, ErrorCode } from '../../api/index.js';
import { OutcomeUnknown, type Problem, QuorateError } from '../errors.js';
import type { ClientClock, ClientRandom } from '../system-ports.js';
import type { HttpRequest, HttpResponse, HttpSend } from '../transport/http-send.js';
import type { CallOptions } from '../types.js';
import { type Attempt, classifyAttempt } from './attempt-outcome.js';
import type { LeaderDirectory } from './leader-directory.js';

/**
 * Why a call can be retried after an attempt that may have been applied.
 *   - `read`: it changes nothing.
 *   - `keyed`: it has an idempotency key.
 *   - `guarded`: it has `If-Match` with a revision, and revisions are never reused.
 *   - `repeatable`: it is naturally idempotent.
 *   - `once`: it cannot be retried.
 */
export type RetrySafety = 'read' | 'keyed' | 'guarded' | 'repeatable' | 'once';

export interface Call {
  readonly method: HttpRequest['method'];
  readonly path: string;
  /** Encoded `name=value` pairs, without `timeout`. */
  readonly query: readonly string[];
  readonly headers: Readonly<Record<string, string>>;
  readonly body?: Uint8Array;
  /** Null for a request that any node can serve. */
  readonly slot: number | null;
  readonly safety: RetrySafety;
  readonly idempotencyKey: string | null;
  readonly timeoutMs: number;
  /** Whether to send `?timeout=`. False for routes that never wait. */
  readonly sendTimeout: boolean;
  /** After a timeout or error response, give the next attempt all the remaining time. */
  readonly longRunning?: boolean;
}

export interface CallerPorts {
  readonly send: HttpSend;
  readonly clock: ClientClock;
  readonly random: ClientRandom;
  readonly directory: LeaderDirectory;
  /** See `QuorateClientOptions.failFast`. */
  readonly failFast: boolean;
  readonly timeoutMs: number;
}

const TIMEOUT_MS_MAX = 300_000;
const BACKOFF_MS = { first: 20, max: 1_000 } as const;
/**
 * Bounds one attempt, so that a hung node leaves time to try others. The limit doubles after every node has timed out,
 * because the cause may be a large response on a slow link.
 */
const ATTEMPT_MS = { min: 2_500, max: 10_000 } as const;
const ATTEMPTS_PER_CALL = 3;
/** A failure after this fraction of the limit counts as a timeout, since timers can fire slightly early. */
const TIMED_OUT_FRACTION = 0.9;
/** The server times out this much earlier than the client, so that its more informative error arrives. */
const RESPONSE_MARGIN_MS = 250;
const SERVER_TIMEOUT_MS_MAX = 60_000;
const INTERNAL_ERRORS_MAX = 3;
const REFRESH_TIMEOUT_MS = 3_000;
/**
 * A longer suspend may have outlived the server's idempotency record. A host suspend stops the monotonic clock and
 * shows as a wall clock jump. A process pause shows as monotonic time far past the deadline.
 */
const SUSPEND_MS_MAX = 60_000;

/** Accumulated over all attempts of one call. */
interface CallState {
  readonly deadlineMs: number;
  /** At the start of the call. */
  readonly wallOffsetMs: number;
  /** Base time limit of one attempt. */
  readonly attemptMs: number;
  avoid: string | null;
  /** The first failure after which the call may have been applied. */
  uncertain: Problem | null;
  /** Reported in preference to `lastError`, because a server error explains more than a timeout. */
  lastServerError: Problem | null;
  lastError: Problem | null;
  internalErrors: number;
  attempts: number;
  timeouts: number;
  /** Consecutive failures to connect. */
  connectFailures: number;
  /** Longest time to a response. */
  slowestMs: number;
}

type AttemptTimeouts = Pick<HttpRequest, 'timeoutMs' | 'connectMs'>;

/**
 * Errors that an idempotency record replays, so they also settle earlier uncertain attempts. Matched by code, because a
 * proxy can produce a 404 of its own.
 */
const REPLAYED_ERRORS: ReadonlySet<ErrorCode> = new Set<ErrorCode>(['key_not_found', 'precondition_failed']);

/** Wall time minus monotonic time. Grows when the host is suspended. */
const wallOffsetMs = (clock: ClientClock): number => clock.wallMs() - clock.monotonicMs();

export class RetryingCaller {
  readonly #ports: CallerPorts;
  #refreshing = false;

  constructor(ports: CallerPorts) {
    this.#ports = ports;
  }

  get directory(): LeaderDirectory {
    return this.#ports.directory;
  }

  timeoutOf(options: CallOptions): number {
    const timeoutMs = options.timeoutMs ?? this.#ports.timeoutMs;
    if (!(timeoutMs > 0 && timeoutMs <= TIMEOUT_MS_MAX)) {
      throw new RangeError(`timeoutMs: must be above 0 and at most ${TIMEOUT_MS_MAX}`);
    }
    return timeoutMs;
  }

  /**
   * Resolves with a 2xx or 304 response.
   * @throws QuorateError if the call was not applied
   * @throws OutcomeUnknown if a write may have been applied
   */
  async call(call: Call): Promise<HttpResponse> {
    const { clock, directory } = this.#ports;
    const deadlineMs = clock.monotonicMs() + call.timeoutMs;
    const shareMs = Math.max(ATTEMPT_MS.min, Math.min(ATTEMPT_MS.max, call.timeoutMs / ATTEMPTS_PER_CALL));
    const attemptMs = call.safety === 'once' ? call.timeoutMs : shareMs;
    const state: CallState = {
      deadlineMs,
      wallOffsetMs: wallOffsetMs(clock),
      attemptMs,
      avoid: null,
      uncertain: null,
      lastServerError: null,
      lastError: null,
      internalErrors: 0,
      attempts: 0,
      timeouts: 0,
      connectFailures: 0,
      slowestMs: 0,
    };
    const sameTarget = this.#target(call, Math.min(attemptMs, call.timeoutMs));
    for (;;) {
      const remainingMs = state.deadlineMs - clock.monotonicMs();
      const scale = 2 ** Math.floor(state.timeouts / directory.size);
      // An attempt may get all the remaining time, but connecting stays limited so that other nodes can be tried.
      const useAllTime =
        call.safety === 'once' || (call.longRunning === true && (state.timeouts > 0 || state.lastServerError !== null));
      const times = {
        timeoutMs: useAllTime ? remainingMs : Math.min(remainingMs, attemptMs * scale),
        connectMs: Math.min(remainingMs, shareMs * scale),
      };
      const target = useAllTime ? this.#target(call, remainingMs) : sameTarget;
      const attempt = await this.#attempt(call, target, state.avoid, times);
      const tookMs = clock.monotonicMs() - (state.deadlineMs - remainingMs);
      if (attempt.kind === 'response') state.slowestMs = Math.max(state.slowestMs, tookMs);
      else if (tookMs >= TIMED_OUT_FRACTION * shareMs * scale) state.timeouts++;
      const delayMs = this.#retryDelay(call, state, attempt);
      if (delayMs === null) {
        if (attempt.kind !== 'response') throw new Error('invariant: a successful attempt has a response');
        return attempt.response;
      }
      await new Promise<void>((resolve) => clock.after(delayMs, resolve));
      this.#checkDeadline(call, state);
    }
  }

  /** Throws if the backoff lasted too long, because the host was suspended or the process paused. */
  #checkDeadline(call: Call, state: CallState): void {
    const { lastError, uncertain } = state;
    if (lastError === null) throw new Error('invariant: a backoff follows a failure');
    if (this.#ports.clock.monotonicMs() >= state.deadlineMs)
      throw this.#finalError(call, state, state.lastServerError ?? lastError);
    if (call.safety === 'keyed' && uncertain !== null && this.#wasSuspended(state))
      throw this.#outcomeUnknown(call, state, uncertain);
  }

  /** True if the call's idempotency record may have expired during a suspend or pause. */
  #wasSuspended({ wallOffsetMs: beforeMs, deadlineMs }: CallState): boolean {
    const { clock } = this.#ports;
    const sleptMs = wallOffsetMs(clock) - beforeMs;
    return Math.max(sleptMs, clock.monotonicMs() - deadlineMs) > SUSPEND_MS_MAX;
  }

  /** Builds path and query. They must be identical for all attempts with one idempotency key. */
  #target(call: Call, attemptMs: number): string {
    const serverMs = Math.min(SERVER_TIMEOUT_MS_MAX, Math.max(attemptMs - RESPONSE_MARGIN_MS, attemptMs / 2));
    const timeout = call.sendTimeout ? [`timeout=${Math.max(1, Math.round(serverMs))}ms`] : [];
    const query = [...call.query, ...timeout];
    return `${call.path}?${query.join('&')}`;
  }

  async #attempt(call: Call, target: string, avoid: string | null, times: AttemptTimeouts): Promise<Attempt> {
    const { directory, send } = this.#ports;
    const base = directory.pick(call.slot, avoid);
    const { method, headers, body } = call;
    try {
      const response = await send({
        method,
        url: base + target,
        headers,
        ...times,
        ...(body === undefined ? {} : { body }),
      });
      return { kind: 'response', base, response };
    } catch (error) {
      return { kind: 'failure', base, error };
    }
  }

  /** Returns the delay in ms before the next attempt, or null on success. Throws if the call has failed. */
  #retryDelay(call: Call, state: CallState, attempt: Attempt): number | null {
    const outcome = classifyAttempt(attempt);
    this.#updateDirectory(call, attempt);
    state.attempts++;
    if (outcome.kind !== 'done') {
      state.lastError = outcome.problem;
      if (attempt.kind === 'response') state.lastServerError = outcome.problem;
    }
    switch (outcome.kind) {
      case 'done':
        return null;
      case 'rejected': {
        const replayed = call.safety === 'keyed' && REPLAYED_ERRORS.has(outcome.problem.code);
        if (state.uncertain !== null && !replayed) throw this.#outcomeUnknown(call, state, outcome.problem);
        throw new QuorateError(outcome.problem);
      }
      case 'definite': {
        state.avoid = attempt.base;
        const { shard, leader } = outcome.problem;
        if (shard !== undefined && leader !== undefined) this.#ports.directory.setLeader(shard, leader);
        if (shard !== undefined && call.slot !== null) this.#ports.directory.setOwner(call.slot, shard);
        if (this.#allUnreachable(state, attempt)) throw this.#finalError(call, state, outcome.problem);
        return this.#backoff(call, state, outcome.problem, outcome.retryAfterMs);
      }
      case 'uncertain':
        state.avoid = attempt.base;
        if (call.safety !== 'read') state.uncertain ??= outcome.problem;
        if (call.safety === 'once') throw this.#outcomeUnknown(call, state, outcome.problem);
        if (outcome.internalError && ++state.internalErrors >= INTERNAL_ERRORS_MAX)
          throw this.#finalError(call, state, outcome.problem);
        return this.#backoff(call, state, outcome.problem, null);
    }
  }

  #allUnreachable(state: CallState, attempt: Attempt): boolean {
    const { failFast, directory } = this.#ports;
    state.connectFailures = attempt.kind === 'failure' ? state.connectFailures + 1 : 0;
    return failFast && state.connectFailures >= 2 * directory.size;
  }

  /** Exponential backoff with jitter, at least `retryAfterMs`. Throws if the deadline comes first. */
  #backoff(call: Call, state: CallState, problem: Problem, retryAfterMs: number | null): number {
    const { clock, random } = this.#ports;
    const ceilingMs = Math.min(BACKOFF_MS.max, BACKOFF_MS.first * 2 ** Math.min(state.attempts, 16));
    const delayMs = Math.max(retryAfterMs ?? 0, ceilingMs * (0.5 + 0.5 * random.next()));
    // Do not start a write that is likely to time out: a definite failure would become an unknown outcome.
    const neededMs = call.safety === 'read' ? 0 : Math.min(2 * state.slowestMs, state.attemptMs);
    if (clock.monotonicMs() + delayMs + neededMs >= state.deadlineMs) {
      throw this.#finalError(call, state, state.lastServerError ?? problem);
    }
    return delayMs;
  }

  #finalError(call: Call, state: CallState, lastError: Problem): QuorateError {
    if (state.uncertain !== null) return this.#outcomeUnknown(call, state, lastError);
    // For a read, 504 just means unavailable.
    const code = lastError.code === 'outcome_unknown' ? 'unavailable' : lastError.code;
    return new QuorateError({ ...lastError, code });
  }

  #outcomeUnknown(call: Call, state: CallState, lastError: Problem): OutcomeUnknown {
    const first = state.uncertain ?? lastError;
    const suffix = first === lastError ? '' : `; last error: ${lastError.detail}`;
    const detail = `outcome unknown: ${first.detail}${suffix}`;
    return this.#wasSuspended(state)
      ? new OutcomeUnknown(`${detail}; the client was suspended for too long to retry safely`, null)
      : new OutcomeUnknown(detail, call.idempotencyKey);
  }

  #updateDirectory(call: Call, attempt: Attempt): void {
    const { directory } = this.#ports;
    const { base } = attempt;
    if (attempt.kind === 'failure') directory.recordFailure(base, call.slot, true);
    else {
      const { status, headers } = attempt.response;
      const epoch = /^\d{1,15}$/.exec(headers['x-quorate-epoch'] ?? '');
      directory.recordResponse(base, epoch === null ? null : Number(epoch[0]));
      const shard = headers['x-quorate-shard'];
      if (shard !== undefined && call.slot !== null) directory.setOwner(call.slot, shard);
      if (status === 421 || status >= 503) directory.recordFailure(base, call.slot, false);
    }
    if (!this.#refreshing && directory.takeRefresh()) void this.#refresh();
  }

  /** Fetches the cluster view in the background. A failure only costs extra hops, so it is not reported. */
  async #refresh(): Promise<void> {
    this.#refreshing = true;
    const { directory, send } = this.#ports;
    const base = directory.pick(null, null);
    try {
      const url = `${base}/v1/cluster`;
      const response = await send({ method: 'GET', url, headers: {}, timeoutMs: REFRESH_TIMEOUT_MS });
      if (response.status === 200) directory.update(JSON.parse(response.body.toString('utf8')) as ClusterView);
    } catch {
      directory.recordFailure(base, null, true);
    } finally {
      this.#refreshing = false;
    }
  }
}
