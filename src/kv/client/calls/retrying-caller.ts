/**
 * Retries a call until it succeeds, is rejected or reaches its deadline.
 *
 * This does not use a retry library: time and jitter must be injectable for the simulator, and the result depends on
 * all earlier attempts. Once one attempt may have been applied, a later failure is `OutcomeUnknown`.
 */
import type { ErrorCode } from '../../api/index.js';
import { abortable, sleep } from '../abort.js';
import { OutcomeUnknown, type Problem, QuorateError } from '../errors.js';
import type { ClientClock, ClientRandom } from '../system-ports.js';
import { TlsFailure } from '../transport/http-send.js';
import type { CallOptions } from '../types.js';
import { activeTrace } from './active-trace.js';
import { classifyAttempt } from './attempt-outcome.js';
import { backoffMs } from './backoff.js';
import type { Attempt, Call, CallResponse } from './call.js';
import type { Dispatcher } from './dispatcher.js';
import type { LeaderDirectory } from './leader-directory.js';

export interface CallerPorts {
  readonly sender: Pick<Dispatcher, 'attempt'>;
  readonly clock: ClientClock;
  readonly random: ClientRandom;
  readonly directory: LeaderDirectory;
  /** See `QuorateClientOptions.failFast`. */
  readonly failFast: boolean;
  /** The default timeout of a call. */
  readonly timeoutMs: number;
}

const TIMEOUT_MS_MAX = 300_000;
/**
 * Bounds one attempt, so that a hung node leaves time to try others. The limit doubles after every node has timed out,
 * because the cause may be a large response on a slow link.
 */
const ATTEMPT_MS = { min: 2_500, max: 10_000 } as const;
const ATTEMPTS_PER_CALL = 3;
/** A failure after this fraction of the limit counts as a timeout, since timers can fire slightly early. */
const TIMED_OUT_FRACTION = 0.9;
const INTERNAL_ERRORS_MAX = 3;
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
  /** Nodes with which TLS failed. One misconfigured node must not fail the call. */
  untrusted: Set<string> | null;
  /** Longest time to a response. */
  slowestMs: number;
}

/**
 * Errors that an idempotency record replays, so they also settle earlier uncertain attempts. Matched by code, because a
 * proxy can produce a 404 of its own.
 */
const REPLAYED_ERRORS: ReadonlySet<ErrorCode> = new Set<ErrorCode>(['key_not_found', 'precondition_failed']);

/** Wall time minus monotonic time. Grows when the host is suspended. */
const wallOffsetMs = (clock: ClientClock): number => clock.wallMs() - clock.monotonicMs();

export function checkTimeout(timeoutMs: number): number {
  if (timeoutMs > 0 && timeoutMs <= TIMEOUT_MS_MAX) return timeoutMs;
  throw new RangeError(`timeoutMs: must be above 0 and at most ${TIMEOUT_MS_MAX}`);
}

export class RetryingCaller {
  readonly #ports: CallerPorts;

  constructor(ports: CallerPorts) {
    this.#ports = ports;
  }

  /**
   * Resolves with a 2xx or 304 response.
   * @throws QuorateError if the call was not applied
   * @throws OutcomeUnknown if a write may have been applied
   * @throws the signal's reason, after which a write may still be applied
   */
  async call(call: Call, { timeoutMs = this.#ports.timeoutMs, signal }: CallOptions): Promise<CallResponse> {
    const { clock, directory, sender } = this.#ports;
    checkTimeout(timeoutMs);
    signal?.throwIfAborted();
    const deadlineMs = clock.monotonicMs() + timeoutMs;
    const shareMs = Math.max(ATTEMPT_MS.min, Math.min(ATTEMPT_MS.max, timeoutMs / ATTEMPTS_PER_CALL));
    const attemptMs = call.safety === 'once' ? timeoutMs : shareMs;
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
      untrusted: null,
      slowestMs: 0,
    };
    const trace = activeTrace();
    for (;;) {
      const remainingMs = state.deadlineMs - clock.monotonicMs();
      const scale = 2 ** Math.floor(state.timeouts / directory.size);
      // An attempt may get all the remaining time, but connecting stays limited so that other nodes can be tried.
      const useAllTime =
        call.safety === 'once' || (call.longRunning === true && (state.timeouts > 0 || state.lastServerError !== null));
      const plan = {
        avoid: state.avoid,
        signal,
        trace,
        nominalMs: useAllTime ? remainingMs : Math.min(attemptMs, timeoutMs),
        timeoutMs: useAllTime ? remainingMs : Math.min(remainingMs, attemptMs * scale),
        connectMs: Math.min(remainingMs, shareMs * scale),
      };
      const attempt = await abortable(sender.attempt(call, plan), signal);
      const tookMs = clock.monotonicMs() - (state.deadlineMs - remainingMs);
      if (attempt.kind === 'response') state.slowestMs = Math.max(state.slowestMs, tookMs);
      else if (tookMs >= TIMED_OUT_FRACTION * shareMs * scale) state.timeouts++;
      const delayMs = this.#retryDelay(call, state, attempt);
      if (delayMs === null) {
        if (attempt.kind !== 'response') throw new Error('invariant: a successful attempt has a response');
        return attempt.response;
      }
      await sleep(clock, delayMs, signal);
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

  /** Returns the delay in ms before the next attempt, or null on success. Throws if the call has failed. */
  #retryDelay(call: Call, state: CallState, attempt: Attempt): number | null {
    const outcome = classifyAttempt(attempt);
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
        if (shard !== undefined && call.slot !== undefined) this.#ports.directory.setOwner(call.slot, shard);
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
    if (attempt.kind === 'failure' && attempt.error instanceof TlsFailure) {
      state.untrusted ??= new Set();
      if (state.untrusted.add(attempt.base).size >= directory.size) return true;
    }
    return failFast && state.connectFailures >= 2 * directory.size;
  }

  /** Exponential backoff with jitter, at least `retryAfterMs`. Throws if the deadline comes first. */
  #backoff(call: Call, state: CallState, problem: Problem, retryAfterMs: number | null): number {
    const { clock, random } = this.#ports;
    const delayMs = Math.max(retryAfterMs ?? 0, backoffMs(state.attempts, random));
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
      : new OutcomeUnknown(detail, call.headers?.['Idempotency-Key'] ?? null);
  }
}
