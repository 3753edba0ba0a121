/** Holds the router's operations from admission to their outcome. One timer drives all retries and timeouts. */
import type { GroupId, Timer } from '../../../raft/index.ts';
import type { ApiError } from '../../api/index.ts';
import { UNLIMITED } from '../../api/limits/allowance.ts';
import type { Components } from '../../cluster/components.ts';
import { Admission } from './admission.ts';
import type { Attempt } from './attempt.ts';
import { InflightRequests } from './inflight-requests.ts';
import type { Operation, Outcome, WaitReason } from './operation.ts';

const SWEEP_MS = 20;
const RETRY_MS = 20;
/** Younger operations are checked for cancellation only before a retry, which keeps its cost off the hot path. */
const CANCELLABLE_MS = 100;
/** After this many attempts, the retry interval grows to `SLOW_RETRY_MS` (including the sweep delay). */
const FAST_ATTEMPTS = 10;
const SLOW_RETRY_MS = 100;
/** Multiplies the wait before resending a write to the same leader, for each attempt that may be in its log. */
const RESEND_BACKOFF = 4;
/** How long the retry of a blocked attempt may take, relative to that attempt. */
const ATTEMPT_MARGIN = 1.25;
/** An attempt with this much time can wait for locks and still respond in time. */
const LOCKED_ATTEMPT_MS = 1_000;

export interface PendingOperationsOptions extends Components<'self' | 'clock' | 'maps' | 'leaders'> {
  /** How long to wait for an attempt before retrying an idempotent operation. */
  readonly attemptMs: number;
  /** Limit on one client's in-flight operations. Further ones fail with `overloaded`. */
  readonly maxOperations: number;
  /** Limit on the total size of their values. */
  readonly inflightBytes: number;
  /** Omits retried operations, which waited for an election or a cutover rather than for a busy node. */
  readonly recordLatency: (latencyMs: number) => void;
  /** True if the shard rejects new data for lack of disk space. */
  readonly isFull: (shard: GroupId) => boolean;
  /** Describes the shard's unhealthy members for error messages; empty if there are none. */
  readonly describeUnhealthy: (shard: GroupId) => string;
}

/** See `asFreeingCommand`. */
type AsFreeing = (operation: Operation, consistency: 'linearizable' | 'stale') => Promise<Buffer | null>;

const clientOf = ({ context }: Operation): string => (context.allowance ?? UNLIMITED).client;

export class PendingOperations {
  /** Total number of key operations admitted. */
  admitted = 0;
  readonly #options: PendingOperationsOptions;
  readonly #startAttempt: (operation: Operation) => void;
  readonly #stuckLockError: (operation: Operation) => ApiError | null;
  readonly #asFreeing: AsFreeing;
  readonly #active = new InflightRequests();
  readonly #admission: Admission;
  readonly #waiting = new Set<Operation>();
  #sweeper: Timer | null = null;
  #wakeScheduled = false;
  #closed = false;

  /** @param stuckLockError returns the error for an operation with a key that a lost shard keeps locked, or null */
  constructor(
    options: PendingOperationsOptions,
    startAttempt: (operation: Operation) => void,
    stuckLockError: (operation: Operation) => ApiError | null,
    asFreeing: AsFreeing,
  ) {
    this.#asFreeing = asFreeing;
    this.#stuckLockError = stuckLockError;
    this.#options = options;
    this.#startAttempt = startAttempt;
    this.#admission = new Admission(
      { operations: options.maxOperations, bytes: options.inflightBytes },
      () => options.maps.map?.shards.length ?? 0,
    );
  }

  get size(): number {
    return this.#admission.active;
  }

  /** Starts the first attempt, or fails the operation if it is not admitted. */
  add(operation: Operation): void {
    const { maps } = this.#options;
    if (this.#closed)
      return operation.reject(maps.epoch, { code: 'unavailable', detail: 'this node is shutting down' });
    if (operation.isContinuation && operation.context.isCancelled?.()) return this.#cancel(operation);
    const shard = maps.ownerOf(operation.slot);
    operation.admittedShard = shard;
    const rejection = this.#admission.enter(clientOf(operation), shard, operation.valueBytes, operation.weight);
    if (rejection !== null) return operation.reject(maps.epoch, { code: 'overloaded', detail: rejection });
    if (!operation.isContinuation) this.admitted += operation.weight;
    this.#active.add(operation);
    operation.onFinish = this.#release;
    this.#sweeper ??= this.#options.clock.after(SWEEP_MS, () => this.#sweep());
    this.attemptNow(operation);
  }

  /** Retries all waiting operations. */
  wake(): void {
    if (this.#wakeScheduled || this.#waiting.size === 0) return;
    this.#wakeScheduled = true;
    this.#options.clock.soon(() => {
      this.#wakeScheduled = false;
      for (const operation of [...this.#waiting]) this.attemptNow(operation);
    });
  }

  close(): void {
    this.#closed = true;
    this.#sweeper?.cancel();
    const active = this.#active.all();
    this.#active.clear();
    this.#admission.clear();
    this.#waiting.clear();
    for (const operation of active) operation.abandon(this.#options.maps.epoch, 'this node is shutting down');
  }

  readonly #release = (operation: Operation): void => {
    if (this.#active.delete(operation))
      this.#admission.leave(clientOf(operation), operation.admittedShard, operation.valueBytes, operation.weight);
    this.#waiting.delete(operation);
  };

  /** Completes the operation and records its latency. */
  finish(operation: Operation, outcome: Outcome): void {
    if (operation.attempt === 1) this.#options.recordLatency(operation.elapsedMs);
    operation.finish(outcome);
  }

  attemptNow(operation: Operation): void {
    if (operation.finished || this.#closed) return;
    // However briefly it has waited, the operation must not run if its client has lost its access meanwhile.
    if (this.#waiting.delete(operation) && operation.context.isCancelled?.()) this.#cancel(operation);
    else this.#startAttempt(operation);
  }

  #cancel(operation: Operation): void {
    operation.abandon(this.#options.maps.epoch, 'the request was cancelled');
  }

  /** Parks the operation until `wake` or its next retry. Polling covers events on other nodes, such as an unfreeze. */
  wait(operation: Operation, reason: WaitReason): void {
    if (operation.freeing === 'asking') return;
    operation.waitReason = reason;
    if (reason.kind === 'disk_full' || (reason.kind === 'no_leader' && operation.addsData)) {
      const isFull = this.#options.isFull(reason.shard);
      if (operation.freeing === 'unasked' && operation.addsData && (isFull || reason.kind === 'disk_full'))
        return this.#retryIfFreeing(operation, reason);
      // Fail at once if the shard is full: space is not freed that soon. If only its leader is full, wait for a new one.
      if (isFull && operation.maybeApplied === 0) return operation.failForSpace(this.#options.maps.epoch, reason.shard);
    }
    const retryMs = operation.attempt > FAST_ATTEMPTS ? SLOW_RETRY_MS - SWEEP_MS : RETRY_MS;
    operation.retryAtMs = this.#options.clock.monotonicMs() + retryMs;
    this.#waiting.add(operation);
  }

  #retryIfFreeing(operation: Operation, reason: WaitReason): void {
    operation.freeing = 'asking';
    operation.retryAtMs = operation.deadlineMs;
    // Without a leader, a linearizable read would only delay the error.
    void this.#asFreeing(operation, reason.kind === 'no_leader' ? 'stale' : 'linearizable').then((command) => {
      operation.freeing = 'answered';
      if (operation.finished) return;
      if (command === null) return this.wait(operation, reason);
      operation.command = command;
      this.#waiting.add(operation);
      this.attemptNow(operation);
    });
  }

  /** Ends the attempt and parks its operation. Ignores a superseded attempt. */
  retryLater(attempt: Attempt, reason: WaitReason): void {
    if (!attempt.current) return;
    attempt.operation.inFlight = false;
    this.wait(attempt.operation, reason);
  }

  /** Like `retryLater`, but only if there is time for another attempt as long as this one. */
  retryIfTimeAllows(attempt: Attempt, reason: WaitReason): void {
    const { operation } = attempt;
    this.retryLater(attempt, reason);
    const nowMs = this.#options.clock.monotonicMs();
    // A leader ends a wait for locks before the deadline, so a long wait does not rule out a shorter one.
    const attemptMs = Math.min(
      nowMs - attempt.sentMs,
      reason.kind === 'locked' ? LOCKED_ATTEMPT_MS : Number.POSITIVE_INFINITY,
    );
    const nextEndsMs = operation.retryAtMs + SWEEP_MS + ATTEMPT_MARGIN * attemptMs;
    if (!attempt.current || nextEndsMs < operation.deadlineMs) return;
    this.#waiting.delete(operation);
    operation.retryAtMs = operation.deadlineMs;
  }

  /** Like `retryLater`, but `wake` cannot cut the delay short. */
  backOff({ operation, current }: Attempt, reason: WaitReason, delayMs: number): void {
    if (!current) return;
    operation.inFlight = false;
    operation.waitReason = reason;
    operation.retryAtMs = this.#options.clock.monotonicMs() + delayMs;
  }

  /**
   * Resending a write that is already in the leader's log only adds to the backlog that delays it. A local proposal is
   * therefore not repeated while this node leads. A remote leader may have dropped the request, so it is resent with
   * exponential backoff.
   */
  #mayRetry(operation: Operation, nowMs: number): boolean {
    if (!operation.inFlight) return true;
    const { shard, to, maybeApplied, retryAtMs } = operation;
    const { self, leaders, attemptMs } = this.#options;
    if (!operation.isWrite) return true;
    if (to === self) return leaders.localReplica(shard)?.isLeader !== true;
    return leaders.leaderOf(shard) !== to || nowMs >= retryAtMs + attemptMs * (RESEND_BACKOFF ** maybeApplied - 1);
  }

  #expire(operation: Operation): void {
    const { maps, describeUnhealthy } = this.#options;
    const lockError = operation.maybeApplied === 0 ? this.#stuckLockError(operation) : null;
    if (lockError !== null) operation.fail({ slot: operation.slot, ...lockError });
    else operation.expire(maps.epoch, describeUnhealthy(operation.awaitedShard));
  }

  #sweep(): void {
    this.#sweeper = null;
    const now = this.#options.clock.monotonicMs();
    for (const operation of this.#active.all()) {
      if (operation.finished) continue;
      if (operation.deadlineMs <= now) {
        this.#expire(operation);
      } else if (now - operation.startedMs >= CANCELLABLE_MS && operation.context.isCancelled?.()) {
        this.#cancel(operation);
      } else if (operation.retryAtMs <= now && this.#mayRetry(operation, now)) {
        if (!operation.inFlight || operation.isIdempotent) this.attemptNow(operation);
        else if (operation.request.kind === 'batch') operation.request.retryPart();
      }
    }
    if (this.#active.size > 0 && !this.#closed) {
      this.#sweeper = this.#options.clock.after(SWEEP_MS, () => this.#sweep());
    }
  }
}
