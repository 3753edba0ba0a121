/**
 * Retries a call until it succeeds, is rejected or reaches its deadline.
 *
 * This does not use a retry library: time and jitter must be injectable for the simulator, and the result depends on
 * all earlier attempts. Once one attempt may have been applied, a later failure is `OutcomeUnknown`.
 */
import type { ErrorCode } from '../../api/index.ts';
import { abortable, childController, ignore, sleep } from '../abort.ts';
import { clusterReplaced, OutcomeUnknown, outlastsTimeout, type Problem, QuorateError } from '../errors.ts';
import type { ClientClock, ClientRandom } from '../system-ports.ts';
import type { CallOptions } from '../types.ts';
import { activeTrace } from './active-trace.ts';
import {
  awaitingToken,
  classifyAttempt,
  type FailedAttempt,
  isFromNode,
  isOutsideCluster,
  undecodable,
} from './attempt-outcome.ts';
import { backoffMs } from './backoff.ts';
import type { Attempt, Call, CallResponse } from './call.ts';
import type { ClusterIdentity } from './cluster-identity.ts';
import type { Credentials } from './credentials.ts';
import type { Dispatcher } from './dispatcher.ts';
import type { LeaderDirectory } from './leader-directory.ts';
import type { NodeProbes } from './node-probes.ts';
import { type Leave, MAX_UNCOUNTED_BYTES, UploadWindow } from './upload-window.ts';

export interface CallerPorts {
  readonly sender: Pick<Dispatcher, 'attempt'>;
  readonly clock: ClientClock;
  readonly random: ClientRandom;
  readonly credentials: Credentials;
  readonly directory: LeaderDirectory;
  readonly identity: ClusterIdentity;
  readonly probes: NodeProbes;
  readonly closed: AbortSignal;
  /** See `QuorateClientOptions.failFast`. */
  readonly failFast: boolean;
  /** The default timeout of a call. */
  readonly timeoutMs: number;
}

export const MAX_TIMEOUT_MS = 300_000;
/**
 * Bounds one attempt, so that a hung node leaves time to try others. The limit doubles after every node has timed out,
 * because the cause may be a large response on a slow link.
 */
const ATTEMPT_MS = { min: 2_500, max: 10_000 } as const;
const ATTEMPTS_PER_CALL = 3;
/** A failure after this fraction of the limit counts as a timeout, since timers can fire slightly early. */
const TIMED_OUT_FRACTION = 0.9;
const MAX_INTERNAL_ERRORS = 3;
/**
 * A longer suspend may have outlived the server's idempotency record. A host suspend stops the monotonic clock and
 * shows as a wall clock jump. A process pause shows as monotonic time far past the deadline.
 */
const MAX_SUSPEND_MS = 60_000;
/** How long after its start a call can be resumed: a record's ten minutes, less a suspend and a margin for clocks. */
const MAX_RESUME_MS = 480_000;
/** An upload that cannot start this long before its deadline fails unsent, instead of ending with an unknown outcome. */
const MIN_UPLOAD_MS = 500;
const UPLOADS_BUSY: Problem = {
  code: 'overloaded',
  status: 0,
  detail: "timed out while waiting for the client's earlier uploads",
  retryable: true,
};

type Decoder<T> = (response: CallResponse, base: string, owner: string | undefined) => T;

/** Accumulated over all attempts of one call. */
interface CallState {
  readonly decode: Decoder<unknown>;
  readonly startMs: number;
  readonly deadlineMs: number;
  /** The result of `wallOffsetMs` at the start of the call, for detecting a host suspend. */
  readonly wallOffsetMs: number;
  /** Base time limit of one attempt. */
  readonly attemptMs: number;
  /** Aborts when the client leaves the cluster that the attempts so far were meant for. */
  moved: AbortSignal;
  avoid: string | null;
  /** The token that owns the call's lease or idempotency record. Undefined while any token may create the record. */
  owner: string | undefined;
  /** The first failure after which the call may have been applied. */
  uncertain: Problem | null;
  /** Reported in preference to `lastError`, because a server error explains more than a timeout. */
  lastServerError: Problem | null;
  lastError: Problem | null;
  /** The last response of a node that belongs to no cluster. While a cluster cannot form, it names the missing nodes. */
  outsiderError: Problem | null;
  internalErrors: number;
  attempts: number;
  timeouts: number;
  /** Consecutive failures to connect. */
  connectFailures: number;
  /** Addresses at which a retry would fail in the same way. */
  unusable: Set<string> | null;
  /** Addresses at which another cluster has responded. */
  foreign: Set<string> | null;
  /** A node's report that the call needs a lost shard, and the addresses that have failed since. */
  lost: { readonly problem: Problem; readonly tried: Set<string> } | null;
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

/** Removes the session token from a call that moves to another cluster, where that token would be invalid. */
function withoutSession(call: Call): Call {
  const { 'X-Quorate-Session': _, ...headers } = call.headers ?? {};
  return { ...call, headers };
}

export function checkTimeout(timeoutMs: number): number {
  if (timeoutMs > 0 && timeoutMs <= MAX_TIMEOUT_MS) return timeoutMs;
  throw new RangeError(`timeoutMs: must be above 0 and at most ${MAX_TIMEOUT_MS}`);
}

export class RetryingCaller {
  readonly #ports: CallerPorts;
  /** What `resume` needs, for as long as the application keeps the error. */
  readonly #unsettled = new WeakMap<OutcomeUnknown, { readonly call: Call; readonly state: CallState }>();
  readonly #uploads: UploadWindow;

  constructor(ports: CallerPorts) {
    this.#ports = ports;
    this.#uploads = new UploadWindow(ports.clock);
  }

  /**
   * Resolves with the decoded 2xx response.
   * @param decode gets the response, its node, and the token that owns what the call has created. If it throws
   * `QuorateError`, the attempt counts as failed.
   * @param uncertain the failure after which an earlier call may have applied this request
   * @throws QuorateError if the call was not applied
   * @throws OutcomeUnknown if a write may have been applied
   * @throws the signal's reason, after which a write may still be applied
   * @throws an `AbortError` if the client was closed and the call was not applied
   */
  async call<T>(
    original: Call,
    { timeoutMs = this.#ports.timeoutMs, signal }: CallOptions,
    decode: Decoder<T>,
    uncertain: Problem | null = null,
  ): Promise<T> {
    const { clock, credentials, directory, identity, sender, closed } = this.#ports;
    let call = original;
    checkTimeout(timeoutMs);
    signal?.throwIfAborted();
    closed.throwIfAborted();
    const startMs = clock.monotonicMs();
    const shareMs = Math.max(ATTEMPT_MS.min, Math.min(ATTEMPT_MS.max, timeoutMs / ATTEMPTS_PER_CALL));
    const attemptMs = call.safety === 'once' ? timeoutMs : shareMs;
    const state: CallState = {
      decode,
      startMs,
      deadlineMs: startMs + timeoutMs,
      wallOffsetMs: wallOffsetMs(clock),
      attemptMs,
      moved: identity.moved,
      avoid: call.avoid ?? null,
      owner: credentials.ownerOf(call),
      uncertain,
      lastServerError: null,
      lastError: null,
      outsiderError: null,
      internalErrors: 0,
      attempts: 0,
      timeouts: 0,
      connectFailures: 0,
      unusable: null,
      foreign: null,
      lost: null,
      slowestMs: 0,
    };
    const trace = activeTrace();
    let base = call.prefer;
    for (;;) {
      if (identity.needsDiscovery) await this.#discover(call, state, signal);
      // Retries are not counted: they have waited already, and those for an unavailable shard would fill the window.
      const bytes = state.attempts === 0 ? (call.body?.length ?? 0) : 0;
      let leave = bytes > MAX_UNCOUNTED_BYTES ? this.#uploads.tryEnter(bytes) : ignore;
      if (leave === null) [call, leave] = await this.#awaitUploads(call, state, bytes, signal);
      const remainingMs = state.deadlineMs - clock.monotonicMs();
      const scale = 2 ** Math.floor(state.timeouts / directory.size);
      // An attempt may get all the remaining time, but connecting stays limited so that other nodes can be tried.
      const useAllTime =
        call.safety === 'once' ||
        call.isSlow === true ||
        (call.longRunning === true && (state.timeouts > 0 || state.lastServerError !== null));
      const { token } = credentials;
      const owner = state.owner ?? token;
      const plan = {
        authorization: credentials.authorization(owner),
        avoid: state.avoid,
        isFirst: state.attempts === 0 && uncertain === null,
        base,
        cluster: identity.id,
        signal,
        trace,
        nominalMs: useAllTime ? remainingMs : Math.min(attemptMs, timeoutMs),
        timeoutMs: useAllTime ? remainingMs : Math.min(remainingMs, attemptMs * scale),
        connectMs: Math.min(remainingMs, shareMs * scale),
      };
      let attempt: Attempt;
      try {
        attempt = await abortable(sender.attempt(call, plan), signal);
      } catch (reason) {
        credentials.rememberWrite(call, owner);
        throw reason;
      } finally {
        leave();
      }
      attempt = call.review?.(attempt) ?? attempt;
      const tookMs = clock.monotonicMs() - (state.deadlineMs - remainingMs);
      if (attempt.kind !== 'failure') state.slowestMs = Math.max(state.slowestMs, tookMs);
      else if (tookMs >= TIMED_OUT_FRACTION * shareMs * scale) state.timeouts++;
      let failure = classifyAttempt(attempt);
      if (failure === null) {
        if (attempt.kind !== 'response') throw new Error('invariant: a successful attempt has a response');
        if (call.lease !== undefined) credentials.rememberLease(call.lease, owner);
        try {
          return decode(attempt.response, attempt.base, owner);
        } catch (error) {
          if (!(error instanceof QuorateError)) throw error;
          failure = undecodable(error.problem, attempt.base);
        }
      }
      if (failure.problem.code === 'unauthenticated') failure = this.#recoverToken(failure, token);
      if (failure.maybeApplied && call.safety === 'keyed') {
        state.owner = owner;
        credentials.rememberWrite(call, owner);
      }
      const delayMs = this.#retryDelay(call, state, attempt, failure);
      if (outlastsTimeout(failure.problem, timeoutMs)) state.lost ??= { problem: failure.problem, tried: new Set() };
      // A write that may have been applied keeps its whole timeout to learn the outcome.
      const isLost = state.lost !== null && state.uncertain === null;
      base = isLost ? await abortable(this.#alternative(state.lost!, attempt.base), signal) : undefined;
      // The backoff ends early if the client switches to another cluster, where the next attempt can succeed.
      if (!isLost) await this.#wait(delayMs, signal, state.moved);
      this.#checkDeadline(call, state);
      if (state.moved.aborted) call = this.#carryOver(call, state);
    }
  }

  /**
   * Continues to retry the call that threw `error`, which must have an idempotency key. Settles like `call`.
   * @throws OutcomeUnknown without a key if the idempotency record may be gone
   */
  async resume(error: OutcomeUnknown, { timeoutMs = this.#ports.timeoutMs, signal }: CallOptions): Promise<unknown> {
    const { clock } = this.#ports;
    const { call, state } = this.#unsettled.get(error)!;
    const checkTimeLeft = (): number => {
      const sleptMs = Math.max(0, wallOffsetMs(clock) - state.wallOffsetMs);
      const leftMs = state.startMs + MAX_RESUME_MS - clock.monotonicMs() - sleptMs;
      if (leftMs > 0 && !state.moved.aborted) return leftMs;
      throw new OutcomeUnknown(`${error.detail}; the cluster may no longer have a record of the write`, null);
    };
    const options = { timeoutMs: Math.min(checkTimeout(timeoutMs), checkTimeLeft()), signal };
    // Check again afterwards: a request that was held up until the record expired conflicts with its own first attempt.
    return this.call(call, options, state.decode, state.uncertain).finally(checkTimeLeft);
  }

  /** Makes the rejection of `token` temporary, if the client has another token or may get one soon. */
  #recoverToken(rejection: FailedAttempt, token: string | undefined): FailedAttempt {
    const { kind, failure } = this.#ports.credentials.recover(token);
    const detail = failure === undefined ? rejection.problem.detail : `${rejection.problem.detail}; ${failure}`;
    const problem = { ...rejection.problem, detail };
    return kind === 'final' ? { ...rejection, problem } : awaitingToken(problem);
  }

  /** Returns the next node to try for a lost shard. Throws the report of the loss if no node is left. */
  async #alternative({ problem, tried }: NonNullable<CallState['lost']>, failedAt: string): Promise<string> {
    const base = await this.#ports.probes.alternativeFor(problem.shard ?? '', tried.add(failedAt));
    if (base === null) throw new QuorateError(problem);
    return base;
  }

  /** Resolves after the delay, or when the client is closed or `until` aborts. Rejects with the reason of `signal`. */
  async #wait(delayMs: number, signal: AbortSignal | undefined, until: AbortSignal): Promise<void> {
    const stop = childController(signal, this.#ports.closed, until);
    await sleep(this.#ports.clock, delayMs, stop.signal).catch(() => signal?.throwIfAborted());
    stop.abort(null);
  }

  /** Waits until the endpoints have been compared. Throws if they disagree, or if the call has ended meanwhile. */
  async #discover(call: Call, state: CallState, signal: AbortSignal | undefined): Promise<void> {
    const { clock, identity } = this.#ports;
    const remainingMs = state.deadlineMs - clock.monotonicMs();
    const done = new AbortController();
    void identity.discover(remainingMs).then((disagreement) => done.abort(disagreement));
    await this.#wait(remainingMs, signal, done.signal);
    this.#checkOpen(call, state);
    if (typeof done.signal.reason === 'string') {
      const detail = `the endpoints belong to different clusters: ${done.signal.reason}`;
      throw this.#finalError(call, state, { code: 'wrong_cluster', status: 421, detail });
    }
    if (done.signal.aborted && clock.monotonicMs() < state.deadlineMs) return;
    const timeout: Problem = { code: 'unavailable', status: 0, detail: 'no endpoint responded', retryable: true };
    throw this.#finalError(call, state, state.lastServerError ?? state.lastError ?? timeout);
  }

  /** Waits for room in the upload window, and returns the call to send then. Throws if the call has ended meanwhile. */
  async #awaitUploads(call: Call, state: CallState, bytes: number, signal?: AbortSignal): Promise<[Call, Leave]> {
    const { clock, closed } = this.#ports;
    const latestMs = state.deadlineMs - Math.min(MIN_UPLOAD_MS, (state.deadlineMs - state.startMs) / 2);
    const giveUp = childController(signal, closed);
    const timer = clock.after(Math.max(0, latestMs - clock.monotonicMs()), () => giveUp.abort(null));
    const leave = await this.#uploads.enter(bytes, giveUp.signal);
    timer.cancel();
    giveUp.abort(null);
    try {
      signal?.throwIfAborted();
      this.#checkDeadline(call, state, UPLOADS_BUSY);
      if (leave === null) throw this.#finalError(call, state, UPLOADS_BUSY);
      return [state.moved.aborted ? this.#carryOver(call, state) : call, leave];
    } catch (error) {
      leave?.();
      throw error;
    }
  }

  /** Returns the call to send to the cluster that the client has moved to. Throws if it must not be sent there. */
  #carryOver(call: Call, state: CallState): Call {
    // A write with an unknown outcome could apply twice: the new cluster may have been restored from a backup that
    // contains the write, but not its idempotency record.
    if (state.uncertain !== null || call.bound) throw this.#finalError(call, state, clusterReplaced().problem);
    state.moved = this.#ports.identity.moved;
    state.lastServerError = null;
    state.outsiderError = null;
    state.unusable = null;
    state.foreign = null;
    state.lost = null;
    return withoutSession(call);
  }

  #checkOpen(call: Call, state: CallState): void {
    const { closed } = this.#ports;
    if (closed.aborted && state.uncertain !== null) {
      throw this.#outcomeUnknown(call, state, { ...state.uncertain, detail: 'the client was closed' });
    }
    closed.throwIfAborted();
  }

  /** Throws if a wait lasted too long, because the host was suspended or the process paused. */
  #checkDeadline(call: Call, state: CallState, lastError = state.lastError): void {
    const { uncertain } = state;
    if (lastError === null) throw new Error('invariant: a backoff follows a failure');
    this.#checkOpen(call, state);
    if (this.#ports.clock.monotonicMs() >= state.deadlineMs)
      throw this.#finalError(call, state, state.lastServerError ?? lastError);
    if (call.safety === 'keyed' && uncertain !== null && this.#wasSuspended(state))
      throw this.#outcomeUnknown(call, state, uncertain);
  }

  /** True if the call's idempotency record may have expired during a suspend or pause. */
  #wasSuspended({ wallOffsetMs: beforeMs, deadlineMs }: CallState): boolean {
    const { clock } = this.#ports;
    const sleptMs = wallOffsetMs(clock) - beforeMs;
    return Math.max(sleptMs, clock.monotonicMs() - deadlineMs) > MAX_SUSPEND_MS;
  }

  /** Returns the delay in ms before the next attempt. Throws if the call has failed. */
  #retryDelay(call: Call, state: CallState, attempt: Attempt, failure: FailedAttempt): number {
    const { directory, identity, failFast } = this.#ports;
    const { maybeApplied, retry } = failure;
    let { problem } = failure;
    if (attempt.kind === 'misdirected') {
      state.foreign = (state.foreign ?? new Set<string>()).add(attempt.base);
      // While the client's cluster may still be at another address, report an outage instead of `wrong_cluster`.
      if (!identity.isReplaced && state.foreign.size < directory.size) problem = { ...problem, code: 'unavailable' };
      else state.lastServerError = problem;
    }
    state.attempts++;
    state.avoid = attempt.base;
    // A node outside the cluster could never have served the call, so any other failure explains more.
    const isOutsider = attempt.kind === 'response' && isOutsideCluster(attempt.response);
    const reported = isOutsider ? (state.lastError ?? problem) : problem;
    state.lastError = reported;
    if (isOutsider) state.outsiderError = problem;
    if (retry === 'never') {
      const replayed = call.safety === 'keyed' && REPLAYED_ERRORS.has(problem.code);
      throw replayed || call.conclusive?.includes(problem.code)
        ? new QuorateError(problem)
        : this.#finalError(call, state, problem);
    }
    // A token that is rejected during a rotation does not explain why later attempts fail.
    const isRotating = problem.status === 401 && retry === 'deadline';
    if (attempt.kind === 'response' && !isOutsider && !isRotating) state.lastServerError = problem;
    if (maybeApplied && call.safety !== 'read') state.uncertain ??= problem;
    if (maybeApplied) call.onUncertain?.();
    this.#checkOpen(call, state);

    const { shard, leader } = problem;
    if (shard !== undefined && leader !== undefined) directory.setLeader(shard, leader);
    if (shard !== undefined && call.slot !== undefined) directory.setOwner(call.slot, shard);

    if (retry === 'each address') state.unusable = (state.unusable ?? new Set<string>()).add(attempt.base);
    const isPermanent =
      (state.unusable?.size ?? 0) >= directory.size || (attempt.kind === 'misdirected' && identity.isReplaced);
    if (isPermanent) throw this.#finalError(call, state, { ...problem, retryable: false });
    if (!maybeApplied) state.connectFailures = attempt.kind === 'failure' ? state.connectFailures + 1 : 0;
    if (
      (maybeApplied && call.safety === 'once') ||
      (retry === 'few' && ++state.internalErrors >= MAX_INTERNAL_ERRORS) ||
      (failFast && state.connectFailures >= 2 * directory.size && !identity.isCheckingFallbacks)
    ) {
      throw this.#finalError(call, state, problem);
    }
    // Ignore a proxy's Retry-After while other addresses are untried, because its rate limit does not cover them.
    const hasAlternative =
      attempt.kind === 'response' && !isFromNode(attempt.response) && state.attempts < directory.size;
    return this.#backoff(call, state, reported, hasAlternative ? 0 : failure.retryAfterMs);
  }

  /** Exponential backoff with jitter, at least `retryAfterMs`. Throws if the deadline comes first. */
  #backoff(call: Call, state: CallState, problem: Problem, retryAfterMs: number): number {
    const { clock, random } = this.#ports;
    const delayMs = Math.max(retryAfterMs, backoffMs(state.attempts, random));
    // Do not start a write that is likely to time out: a definite failure would become an unknown outcome. If the
    // outcome is unknown already, another attempt can only help.
    const neededMs =
      call.safety === 'read' || state.uncertain !== null ? 0 : Math.min(2 * state.slowestMs, state.attemptMs);
    if (clock.monotonicMs() + delayMs + neededMs >= state.deadlineMs) {
      throw this.#finalError(call, state, state.lastServerError ?? problem);
    }
    return delayMs;
  }

  #finalError(call: Call, state: CallState, lastError: Problem): QuorateError {
    if (state.uncertain !== null) return this.#outcomeUnknown(call, state, lastError);
    // For a read, 504 just means unavailable.
    const code = lastError.code === 'outcome_unknown' ? 'unavailable' : lastError.code;
    const isUnanswered = lastError.status === 0 && code === 'unavailable';
    const outsider = isUnanswered ? state.outsiderError : null;
    const detail = outsider === null ? lastError.detail : `${lastError.detail}; ${outsider.detail}`;
    return new QuorateError({ ...lastError, code, detail });
  }

  #outcomeUnknown(call: Call, state: CallState, lastError: Problem): OutcomeUnknown {
    const first = state.uncertain ?? lastError;
    const suffix = first === lastError ? '' : `; last error: ${lastError.detail}`;
    const detail = `outcome unknown: ${first.detail}${suffix}`;
    if (state.moved.aborted) return new OutcomeUnknown(detail, null);
    const error = this.#wasSuspended(state)
      ? new OutcomeUnknown(`${detail}; the client was suspended for too long to retry safely`, null)
      : new OutcomeUnknown(detail, call.headers?.['Idempotency-Key'] ?? null);
    this.#unsettled.set(error, { call, state });
    return error;
  }
}
