/**
 * Repeats the function of `transact` or `update` until it commits without a conflict. Calls of one client take turns,
 * and clients back off from each other. See docs/design/contention.md.
 */
import { abortable, childController, sleep } from '../abort.ts';
import { CALL_OPTIONS, checkOptions } from '../arguments.ts';
import type { ClientContext } from '../context.ts';
import { clientError, hasCode, OutcomeUnknown } from '../errors.ts';
import type { ClientTimer } from '../system-ports.ts';
import type { CallOptions } from '../types.ts';
import type { KeyModes, Pace, Turn } from './key-turns.ts';
import { checkTimeout } from './retrying-caller.ts';

/** A turn may last twice as long as the call's first run and a commit, within these bounds. Then the next call starts. */
const TURN_MS = { min: 1_000, max: 4_000 } as const;
/** A call that overran this many turns takes no more, because its function may be waiting for a call behind it. */
const MAX_OVERRUNS = 2;
/** A conflict doubles the backoff, and a success keeps a share of the doublings. */
const BACKOFF = { maxDoublings: 6, keptShare: 0.7, minUnitMs: 5, shareOfTimeLeft: 1 / 8, maxMs: 2_000 } as const;
/** Back-to-back turns pause regularly. A slower client would otherwise lose every race, and nobody would notice. */
const PAUSE = { everyMs: 2_000, minMs: 300, commits: 3 } as const;
/** On a slow cluster, the default timeout would allow too few races against other clients, so it grows with commits. */
const SLOW_TIMEOUT = { commits: 300, maxMs: 60_000 } as const;

/** A run of the function that has yet to be committed. */
export interface Run<T> {
  readonly keys: KeyModes;
  /**
   * After a conflict, `conflict` is the error to throw at the deadline, or null for a general one. `keys` then replaces
   * the run's own in the queues.
   */
  commit(): Promise<{ readonly result: T } | { readonly conflict: unknown; readonly keys?: KeyModes }>;
}

export class OptimisticCall {
  readonly #context: ClientContext;
  readonly #signal: AbortSignal | undefined;
  readonly #timeoutMs: number;
  /** True if the application has set the timeout, which then includes the wait for turns. */
  readonly #isDeadlineFixed: boolean;
  readonly #startMs: number;
  #pace: Pace;
  #turn: Turn | undefined;
  #turnTimer: ClientTimer | undefined;
  #overruns = 0;
  #queuedMs = 0;

  constructor(context: ClientContext, { timeoutMs, signal }: CallOptions) {
    this.#context = context;
    this.#signal = signal;
    this.#timeoutMs = checkTimeout(timeoutMs ?? context.timeoutMs);
    this.#isDeadlineFixed = timeoutMs !== undefined || context.isTimeoutSet;
    this.#startMs = this.#nowMs();
    this.#pace = {
      doublings: 0,
      commitMs: 0,
      slowestCommitMs: 0,
      progressAtMs: 0,
      streakAtMs: this.#startMs,
      overruns: 0,
    };
  }

  /**
   * Calls `start` and commits its run, until that succeeds or either of them throws.
   * @throws QuorateError `precondition_failed` at the deadline
   */
  async run<T>(start: () => Promise<Run<T>>): Promise<T> {
    const { turns, closed } = this.#context;
    this.#signal?.throwIfAborted();
    closed.throwIfAborted();
    // The keys are unknown until the function has run, so the first run needs no turn.
    let run: Run<T> | null = await start().catch(rethrowFromFunction);
    const runMs = this.#nowMs() - this.#startMs;
    // Of two calls that update one key, only one can commit. Other uses of a key count only after a conflict.
    this.#turn = turns.join(new Map([...run.keys].filter(([, mode]) => mode === 'update')));
    if (this.#turn.ready !== null) run = null;
    let conflict: unknown;
    try {
      while (run !== null || (await this.#awaitTurn(this.#turn))) {
        this.#limitTurn(runMs);
        const outcome = await this.#commit(run ?? start().catch(rethrowFromFunction));
        if ('result' in outcome) return outcome.result;
        conflict = outcome.conflict;
        run = null;
        // Go to the back, because the conflict may be on a key that the waiting calls do not use.
        this.#endTurn();
        this.#turn = turns.join(this.#overruns < MAX_OVERRUNS ? outcome.keys : new Map());
      }
    } finally {
      this.#endTurn();
    }
    const detail = 'other calls kept changing the keys that this call read until its timeout; nothing was written';
    throw conflict ?? clientError('precondition_failed', detail);
  }

  #nowMs(): number {
    return this.#context.clock.monotonicMs();
  }

  /** By default, time in a queue does not count as long as the calls ahead keep completing. */
  #remainingMs(): number {
    const elapsedMs = this.#nowMs() - this.#startMs;
    if (this.#isDeadlineFixed) return this.#timeoutMs - elapsedMs;
    const { progressAtMs, slowestCommitMs } = this.#pace;
    const timeoutMs = Math.max(this.#timeoutMs, Math.min(SLOW_TIMEOUT.maxMs, SLOW_TIMEOUT.commits * slowestCommitMs));
    return timeoutMs - elapsedMs + Math.max(0, Math.min(this.#queuedMs, progressAtMs - this.#startMs));
  }

  /** Waits for the turn and then for the backoff. Resolves to false if the deadline comes first. */
  async #awaitTurn({ ready }: Turn): Promise<boolean> {
    const { clock, closed } = this.#context;
    const stop = childController(this.#signal, closed);
    try {
      if (ready !== null) {
        const sinceMs = this.#nowMs();
        const timeout = this.#isDeadlineFixed ? [sleep(clock, Math.max(0, this.#remainingMs()), stop.signal)] : [];
        const pace = await abortable(Promise.race([ready, ...timeout]), stop.signal);
        if (!pace) return false;
        this.#pace = { ...pace, progressAtMs: Math.max(pace.progressAtMs, this.#pace.progressAtMs) };
        this.#queuedMs += this.#nowMs() - sinceMs;
      }
      const delayMs = this.#nextDelayMs();
      if (delayMs >= this.#remainingMs()) return false;
      if (delayMs >= 1) await sleep(clock, delayMs, stop.signal);
      stop.signal.throwIfAborted();
      return true;
    } finally {
      stop.abort(null);
    }
  }

  #nextDelayMs(): number {
    const { doublings, commitMs, streakAtMs, overruns } = this.#pace;
    if (overruns > 0) return 0;
    const unitMs = Math.max(BACKOFF.minUnitMs, commitMs);
    // The backoff shrinks towards the deadline, which favours the clients that have waited longest.
    const limitMs = Math.min(BACKOFF.maxMs, Math.max(BACKOFF.minUnitMs, this.#remainingMs() * BACKOFF.shareOfTimeLeft));
    if (this.#nowMs() - streakAtMs < PAUSE.everyMs) {
      return Math.min(limitMs, unitMs * (2 ** doublings - 1)) * this.#context.random.next();
    }
    const pauseMs = Math.min(this.#remainingMs() / 2, Math.max(PAUSE.minMs, Math.min(limitMs, PAUSE.commits * unitMs)));
    this.#pace.streakAtMs = this.#nowMs() + Math.max(0, pauseMs);
    return pauseMs;
  }

  /** Lets the next call start if this one hangs, in its function or on an unavailable shard. */
  #limitTurn(runMs: number): void {
    const { overruns, slowestCommitMs } = this.#pace;
    const turnMs = Math.min(TURN_MS.max, Math.max(TURN_MS.min, 2 * (runMs + slowestCommitMs)));
    this.#pace.overruns = 0;
    this.#turnTimer = this.#context.clock.after(turnMs / 2 ** overruns, () => {
      this.#overruns++;
      this.#turn?.end({ ...this.#pace, overruns: overruns + 1 });
    });
  }

  #endTurn(): void {
    this.#turnTimer?.cancel();
    this.#turn?.end({ ...this.#pace });
  }

  /** Commits a run, and adjusts the pace. An error, such as "sold out", completes a call just as a result does. */
  async #commit<T>(running: Run<T> | Promise<Run<T>>) {
    const pace = this.#pace;
    let isConflict = false;
    try {
      const { keys, commit } = await running;
      const sentMs = this.#nowMs();
      const outcome = await commit();
      pace.commitMs = this.#nowMs() - sentMs;
      pace.slowestCommitMs = Math.max(pace.slowestCommitMs, pace.commitMs);
      isConflict = !('result' in outcome);
      return { keys, ...outcome };
    } finally {
      pace.doublings = Math.min(
        BACKOFF.maxDoublings,
        isConflict ? pace.doublings + 1 : pace.doublings * BACKOFF.keptShare,
      );
      if (isConflict) pace.streakAtMs = this.#nowMs();
      else pace.progressAtMs = this.#nowMs();
    }
  }
}

/** The unknown outcome of a nested call loses its `resolve`, whose answer would be taken for that of the outer call. */
function rethrowFromFunction(error: unknown): never {
  throw error instanceof OutcomeUnknown && error.resolve ? new OutcomeUnknown(error.detail, null) : error;
}

/**
 * Returns `OutcomeUnknown.resolve` for a commit that ended in `error`.
 * @param wasApplied interprets the commit's decoded response
 */
export function resolverOf<R>({ caller }: ClientContext, error: OutcomeUnknown, wasApplied: (response: R) => boolean) {
  let answer: boolean | undefined;
  const resolve = async (options: CallOptions = {}): Promise<boolean> => {
    checkOptions(options, CALL_OPTIONS);
    try {
      answer ??= wasApplied((await caller.resume(error, options)) as R);
    } catch (failure) {
      if (failure instanceof OutcomeUnknown) {
        throw new OutcomeUnknown(failure.detail, null, failure.idempotencyKey === null ? null : resolve);
      }
      if (!hasCode(failure, 'precondition_failed')) throw failure;
      answer = false;
    }
    return answer;
  };
  return error.idempotencyKey === null ? null : resolve;
}
