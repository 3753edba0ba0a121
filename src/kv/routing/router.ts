/**
 * Routes a key request to its shard's leader, locally or by forwarding, and retries through elections, slot migrations
 * and outdated maps until the deadline. A write is retried only after a definite rejection or if it has an idempotency
 * key. One timer drives all retries and timeouts. See docs/design/routing.md.
 */

import type { Clock, GroupId, NodeId, Replica, ReplicaHost, Timer } from '../../raft/index.js';
import { SlotState, shardName } from '../../shardctrl/index.js';
import type { ApiError, GetRequest, KvOutcome, KvRequest, RequestContext, TxnOutcome } from '../api/index.js';
import { notANumber } from '../api/result.js';
import type { ClusterClock } from '../cluster/cluster-clock.js';
import type { LeaderCache } from '../cluster/leader-cache.js';
import type { ShardMapCache } from '../cluster/shard-map-cache.js';
import type { LocalExecutor, Rejection } from '../replica/local-executor.js';
import { encodePositions, hasReached, positionOf } from '../replica/session-position.js';
import { kvMachineOf } from '../replica/state-access.js';
import { MAX_REQUEST_AGE_MS } from '../rpc/deadline.js';
import { type CallResult, ERROR_BACKOFF_MS, type Rpc } from '../rpc/rpc.js';
import { Method } from '../rpc/typed-rpc.js';
import {
  type Blocked,
  decodeLookup,
  decodeResult,
  encodeCommand,
  isWriteResult,
  type KvResult,
  type LookupResult,
  levelOf,
  type NotServing,
} from '../store/index.js';
import { AdaptiveTimeout } from './adaptive-timeout.js';
import { Admission } from './admission.js';
import { Attempt, type AttemptOwner } from './attempt.js';
import { decodeForwardReply, encodeGetRequest, encodeWriteRequest, type ForwardReply } from './forward-codec.js';
import { InflightRequests } from './inflight-requests.js';
import { LeaderSearch } from './leader-search.js';
import {
  Operation,
  type Outcome,
  type RoutedRequest,
  type RoutedTxn,
  type SharedBatch,
  sessionIndexOf,
  stalenessBound,
  type WaitReason,
} from './operation.js';
import { foundOutcome, txnOutcome, writeOutcome } from './outcomes.js';

const SWEEP_MS = 20;
const RETRY_MS = 20;
/** After this many attempts, the retry interval grows to `SLOW_RETRY_MS` (including the sweep delay). */
const FAST_ATTEMPTS = 10;
const SLOW_RETRY_MS = 100;
/** Multiplies the wait before resending a write to the same leader, for each attempt that may be in its log. */
const RESEND_BACKOFF = 4;
/** How long the retry of a blocked attempt may take, relative to that attempt. */
const ATTEMPT_MARGIN = 1.25;
/** Keeps a forwarded call open past the deadline, so that the operation expires first and reports the cause. */
const CALL_GRACE_MS = 100;

export interface RouterOptions {
  readonly self: NodeId;
  readonly clock: Clock;
  readonly host: ReplicaHost;
  readonly rpc: Rpc;
  readonly maps: ShardMapCache;
  readonly leaders: LeaderCache;
  readonly clusterClock: ClusterClock;
  readonly executor: LocalExecutor;
  /** How long to wait for an attempt before retrying an idempotent operation. */
  readonly attemptMs: number;
  /** Limit on in-flight operations. Further ones fail with `overloaded`. */
  readonly maxOperations: number;
  /** Limit on the total size of their values. */
  readonly inflightBytes: number;
  /** Omits retried operations, which waited for an election or a cutover rather than for a busy node. */
  readonly recordLatency: (latencyMs: number) => void;
  /** Describes the shard's unhealthy members for error messages; empty if there are none. */
  readonly describeUnhealthy: (shard: GroupId) => string;
}

const IDEMPOTENCY_CONFLICT = 'the Idempotency-Key was used for another request on this key within the last 10 minutes';

export class Router implements AttemptOwner {
  readonly #options: RouterOptions;
  readonly #active = new InflightRequests();
  readonly #admission: Admission;
  readonly #waiting = new Set<Operation>();
  readonly #readTimeouts: AdaptiveTimeout;
  readonly #search: LeaderSearch;
  #sweeper: Timer | null = null;
  #wakeScheduled = false;
  #closed = false;

  constructor(options: RouterOptions) {
    this.#options = options;
    this.#admission = new Admission(
      { operations: options.maxOperations, bytes: options.inflightBytes },
      () => options.maps.map?.shards.length ?? 0,
    );
    this.#readTimeouts = new AdaptiveTimeout(options.attemptMs);
    this.#search = new LeaderSearch(options, () => this.wake());
    options.maps.onChange(() => this.wake());
  }

  get active(): number {
    return this.#active.size;
  }

  /** Total number of requests admitted. */
  get admitted(): number {
    return this.#admission.admitted;
  }

  execute(request: KvRequest, context: RequestContext, done: (outcome: KvOutcome) => void, batch?: SharedBatch): void {
    this.#admit(request, request.kind === 'get' ? null : encodeCommand(request, 0), context, done, batch);
  }

  transact(request: RoutedTxn, context: RequestContext, done: (outcome: TxnOutcome) => void): void {
    this.#admit(request, encodeCommand({ kind: 'txn', part: request.part, shard: 0 }, 0), context, done);
  }

  /** `done` receives the type of outcome that belongs to the request. */
  #admit(
    request: RoutedRequest,
    command: Buffer | null,
    context: RequestContext,
    done: (outcome: never) => void,
    batch?: SharedBatch,
  ): void {
    const operation = new Operation(request, context, command, this.#options.clock, done as (outcome: Outcome) => void);
    operation.batch = batch;
    if (this.#closed) return operation.fail({ code: 'unavailable', detail: 'this node is shutting down' });
    operation.admittedShard = this.#options.maps.ownerOf(operation.slot);
    const rejection = this.#admission.enter(operation.admittedShard, operation.valueBytes);
    if (rejection !== null) return operation.fail({ code: 'overloaded', detail: rejection });
    this.#active.add(operation);
    this.#sweeper ??= this.#options.clock.after(SWEEP_MS, () => this.#sweep());
    this.#attempt(operation);
  }

  /** Retries all waiting operations. Call when leadership or slot ownership has changed. */
  wake(): void {
    if (this.#wakeScheduled || this.#waiting.size === 0) return;
    this.#wakeScheduled = true;
    this.#options.clock.soon(() => {
      this.#wakeScheduled = false;
      for (const operation of [...this.#waiting]) this.#attempt(operation);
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

  #attempt(operation: Operation): void {
    if (operation.finished || this.#closed) return;
    if (operation.isWrite && this.#isTooOld(operation)) return this.#abandon(operation);
    this.#waiting.delete(operation);
    operation.shard = this.#options.maps.ownerOf(operation.slot);
    if (operation.shard === 0) return this.#wait(operation, { kind: 'no_map' });
    operation.attempt++;
    if (operation.isWrite) this.#attemptWrite(operation);
    else this.#attemptRead(operation, operation.request as GetRequest);
  }

  /** True if a host suspend or process pause may have delayed the request by more than `MAX_REQUEST_AGE_MS`. */
  #isTooOld(operation: Operation): boolean {
    return operation.spansSuspend || this.#options.host.maxMessageAgeMs() > MAX_REQUEST_AGE_MS;
  }

  #attemptWrite(operation: Operation): void {
    const { self, maps, leaders, executor } = this.#options;
    const { shard } = operation;
    const error = maps.requireLevel(levelOf(operation.command!), operation.request.kind);
    if (error !== null) return this.#finish(operation, { kind: 'failed', error });
    const replica = leaders.localReplica(shard);
    if (leaders.leaderOf(shard) === self && replica?.isLeader === true) {
      // Only the first attempt owns the buffer: afterwards it may be in the log.
      const buffer = operation.attempt === 1 ? 'owned' : 'shared';
      return executor.write(
        replica,
        operation.slot,
        operation.command!,
        buffer,
        this.#startAttempt(operation, self, replica),
      );
    }
    if (operation.context.noForward) return this.#redirectOrWait(operation);
    const to = this.#search.target(shard, operation.attempt);
    if (to === null) return this.#wait(operation, { kind: 'no_leader', shard });
    this.#forward(operation, to, Method.Write, encodeWriteRequest(shard, operation.slot, operation.command!));
  }

  #attemptRead(operation: Operation, request: GetRequest): void {
    const { maps, self, leaders, executor } = this.#options;
    const { shard, attempt } = operation;
    if (operation.batch?.overflow) return this.#finish(operation, operation.batch.overflow);
    const maxStalenessMs = stalenessBound(request);
    const sessionIndex = sessionIndexOf(request, operation.context, shard);
    const replica = leaders.localReplica(shard);
    if (replica !== undefined && this.#shouldReadLocally(operation, replica, maxStalenessMs, sessionIndex)) {
      return executor.read(
        replica,
        request.key,
        maxStalenessMs,
        sessionIndex,
        this.#startAttempt(operation, self, replica),
      );
    }
    if (operation.context.noForward) return this.#redirectOrWait(operation);
    const reason: WaitReason = maxStalenessMs === null ? { kind: 'no_leader', shard } : { kind: 'too_stale', shard };
    const others = maps.replicasOf(shard).filter((node) => node !== self);
    const leader = leaders.leaderOf(shard);
    // With a local replica only every second attempt gets here, so halve the count to reach every peer.
    const next = others[(replica === undefined ? attempt : Math.floor(attempt / 2)) % others.length];
    const to = leader !== null && leader !== self && attempt <= 2 ? leader : next;
    if (to === undefined) return this.#wait(operation, reason);
    const body = encodeGetRequest({ shard, maxStalenessMs, sessionIndex, key: request.key });
    this.#forward(operation, to, Method.Get, body);
  }

  #shouldReadLocally(
    { attempt, context }: Operation,
    replica: Replica,
    maxStalenessMs: number | null,
    sessionIndex: number | null,
  ): boolean {
    if (maxStalenessMs === null && replica.isLeader) return true;
    if (context.noForward) return maxStalenessMs !== null || hasReached(replica, sessionIndex);
    // Every second attempt goes to a peer, in case this replica is partitioned or lagging.
    if (attempt % 2 === 0) return false;
    if (maxStalenessMs !== null) return replica.isLeader || replica.stalenessMs() <= maxStalenessMs;
    if (hasReached(replica, sessionIndex)) return true;
    return replica.leaderNode !== null && this.#options.leaders.canConfirmRead(replica);
  }

  /** Fails a no-forward request with `wrong_shard`, unless the local replica is about to learn of a leader. */
  #redirectOrWait(operation: Operation): void {
    const { shard } = operation;
    const leader = this.#search.remoteLeader(shard);
    if (leader !== null || this.#options.leaders.localReplica(shard) === undefined)
      return this.#wrongShard(operation, leader);
    this.#wait(operation, { kind: 'no_leader', shard });
  }

  #forward(operation: Operation, to: NodeId, method: Method, body: Buffer): void {
    const attempt = this.#startAttempt(operation, to);
    const { batch, shard, deadlineMs } = operation;
    const timeoutMs = deadlineMs - attempt.sentMs + CALL_GRACE_MS;
    const done = (result: CallResult): void => this.#onCallResult(attempt, result);
    if (batch === undefined) this.#options.rpc.call(to, method, body, timeoutMs, done, attempt.span);
    else batch.bundler.add({ to, shard, method, body, timeoutMs, done });
  }

  #startAttempt(operation: Operation, to: NodeId, replica?: Replica): Attempt {
    operation.inFlight = true;
    operation.to = to;
    const now = this.#options.clock.monotonicMs();
    const timeoutMs = operation.isWrite
      ? this.#options.attemptMs
      : this.#readTimeouts.timeoutMs(to, now, operation.deadlineMs);
    operation.retryAtMs = now + timeoutMs;
    if (operation.isWrite) operation.maybeApplied++;
    return new Attempt(this, operation, to, now, replica);
  }

  onReadReady(attempt: Attempt): void {
    const { operation, shard } = attempt;
    if (operation.finished) return;
    const replica = this.#options.leaders.localReplica(shard);
    if (replica === undefined) return this.onRejected(attempt, 'not_leader');
    if (operation.batch?.overflow) return this.#finish(operation, operation.batch.overflow);
    operation.context.session?.observe(positionOf(replica, this.#options.maps));
    const result = this.#options.executor.lookup(replica, operation.slot, operation.request.key);
    this.#onLookup(attempt, result, kvMachineOf(replica).clockMs);
  }

  #onCallResult(attempt: Attempt, result: CallResult): void {
    if (result.kind === 'reply' && !attempt.operation.isWrite) {
      const now = this.#options.clock.monotonicMs();
      this.#readTimeouts.record(attempt.to, now - attempt.sentMs, now);
    }
    // Record this even if the operation has finished, so that later ones avoid the node.
    if (result.kind !== 'reply') this.#search.onFailure(attempt.shard, attempt.to, result.kind === 'unsent');
    if (attempt.operation.finished) return;
    if (result.kind === 'reply') return this.#onReply(attempt, decodeForwardReply(result.body));
    if (result.kind === 'unsent') this.onRejected(attempt, 'not_leader');
    else if (result.kind === 'error') this.#onErrorReply(attempt, result.message);
    else this.onUnknown(attempt);
  }

  /** The peer's handler may have failed after proposing, so the outcome of a write is unknown. */
  #onErrorReply(attempt: Attempt, message: string): void {
    const { operation, shard, to } = attempt;
    if (!operation.isIdempotent) {
      this.#release(operation);
      operation.abandon(this.#options.maps.epoch, `${to} returned an error (${message})`);
    } else if (attempt.current) {
      // Not added to `#waiting`, so that `wake` cannot cut the backoff short.
      operation.inFlight = false;
      operation.waitReason = { kind: 'unreachable', shard };
      operation.retryAtMs = this.#options.clock.monotonicMs() + ERROR_BACKOFF_MS;
    }
  }

  #onReply(attempt: Attempt, reply: ForwardReply): void {
    const { operation, shard, to } = attempt;
    if (reply.kind === 'unknown') return this.onUnknown(attempt);
    if (reply.kind === 'result') operation.context.session?.observe(reply.position);
    if (reply.kind === 'rejected') {
      const redirect = this.#search.onRejection(shard, to, LEADER_REJECTIONS.includes(reply.reason), reply.leader);
      // Follow only the first redirects at once: two nodes may name each other.
      const mayFollow = operation.attempt < 3 || (redirect === 'unverified' && operation.isWrite);
      this.onRejected(attempt, reply.reason, redirect !== 'none' && mayFollow);
    } else if (operation.isWrite) {
      this.#search.onSuccess(shard, to);
      const result = decodeResult(reply.body);
      if (result.kind === 'undecodable') this.onUnknown(attempt);
      else this.onApplied(attempt, result);
    } else {
      const found = decodeLookup(reply.body);
      if (found.kind === 'undecodable') this.onUnknown(attempt);
      else this.#onLookup(attempt, found, reply.clockMs);
    }
  }

  onApplied(attempt: Attempt, result: KvResult): void {
    const { operation, replica } = attempt;
    const { maps, executor } = this.#options;
    if (replica !== undefined) {
      executor.recordWrite(operation.slot, operation.command!, result);
      operation.context.session?.observe(positionOf(replica, maps));
    }
    if (operation.finished) return;
    if (result.kind === 'not_a_number') return this.#reject(operation, notANumber(shardName(attempt.shard)));
    if (isWriteResult(result)) return this.#finish(operation, writeOutcome(result, attempt.shard));
    switch (result.kind) {
      case 'committed':
        operation.context.session?.observe(encodePositions(result.positions, maps));
        return this.#finish(operation, txnOutcome(result));
      case 'txn_invalid':
        return this.#reject(operation, { code: result.code, detail: result.detail });
      case 'blocked':
        return this.#onBlocked(attempt, result);
      case 'conflict':
        return this.#fail(operation, 'conflict', IDEMPOTENCY_CONFLICT);
      case 'not_serving':
        operation.maybeApplied--;
        if (attempt.current) this.#onNotServing(operation, result);
        return;
      case 'malformed':
        return this.#fail(operation, 'internal', `the shard could not decode the command: ${result.detail}`);
      default:
        return this.#fail(operation, 'internal', `unexpected result from the shard: ${result.kind}`);
    }
  }

  #onBlocked(attempt: Attempt, { cause, shard = attempt.shard, slot = attempt.operation.slot }: Blocked): void {
    const { operation } = attempt;
    operation.maybeApplied--;
    const reason: WaitReason =
      cause === 'slot_moving' ? { kind: cause, shard, slot, phase: 'not_served', move: 0 } : { kind: cause, shard };
    this.#retryLater(attempt, reason);
    // An attempt that is still waiting at the deadline would turn a definite failure into an unknown outcome.
    const nowMs = this.#options.clock.monotonicMs();
    const nextEndsMs = operation.retryAtMs + SWEEP_MS + ATTEMPT_MARGIN * (nowMs - attempt.sentMs);
    if (!attempt.current || nextEndsMs < operation.deadlineMs) return;
    this.#waiting.delete(operation);
    operation.retryAtMs = operation.deadlineMs;
  }

  /** @param clockMs the replicated clock of the replica that was read */
  #onLookup(attempt: Attempt, result: LookupResult, clockMs: number): void {
    const { operation, shard, current } = attempt;
    switch (result.kind) {
      case 'found': {
        const { expires_ms: expiresMs } = result.record;
        // Wait for the deletion to commit. Reporting the key as missing could contradict a node with a slower clock.
        if (this.#isOverdue(operation, expiresMs)) return this.#retryLater(attempt, { kind: 'overdue', shard });
        const expiresInMs = expiresMs === 0 ? null : this.#expiresInMs(expiresMs, clockMs);
        return this.#finish(operation, foundOutcome(result.record, expiresInMs, shard));
      }
      case 'missing':
        return this.#finish(operation, { kind: 'missing', shard: shardName(shard) });
      case 'not_serving':
        if (current) this.#onNotServing(operation, result);
        return;
    }
  }

  /** True if the key is overdue for expiry. Always false for stale reads. */
  #isOverdue({ request }: Operation, expiresMs: number): boolean {
    return request.kind === 'get' && request.consistency !== 'stale' && this.#options.clusterClock.isOverdue(expiresMs);
  }

  #expiresInMs(expiresMs: number, clockMs: number): number {
    return Math.max(1, Math.ceil(expiresMs - Math.max(clockMs, this.#options.clusterClock.nowMs())));
  }

  #onNotServing(operation: Operation, result: NotServing): void {
    operation.inFlight = false;
    const { shard, slot } = operation;
    const { maps } = this.#options;
    if (maps.restoreError !== null) return this.#failUnapplied(operation, maps.restoreError);
    // A replica that is still importing may only be lagging, so the ownership hint stays.
    if (result.state !== SlotState.Importing) maps.dropHint(slot, shard);
    // A newer map may have arrived during the attempt.
    if (maps.ownerOf(slot) !== shard) return this.#attempt(operation);
    if (operation.context.noForward && result.state === SlotState.None) {
      return this.#wrongShard(operation, this.#search.remoteLeader(shard));
    }
    const phase = PHASES[result.state] ?? 'unknown';
    this.#wait(operation, { kind: 'slot_moving', shard, phase, move: result.move });
  }

  onRejected(attempt: Attempt, reason: Rejection, retryNow = false): void {
    const { operation, shard } = attempt;
    if (operation.finished) return;
    if (operation.isWrite) operation.maybeApplied--;
    if (!attempt.current) return;
    const kind = WAIT_REASONS.find((known) => known === reason) ?? 'no_leader';
    if (retryNow && kind === 'no_leader') {
      operation.inFlight = false;
      return this.#attempt(operation);
    }
    this.#retryLater(attempt, { kind, shard });
  }

  onUnknown(attempt: Attempt): void {
    const { operation, shard } = attempt;
    if (operation.finished) return;
    if (operation.isIdempotent) return this.#retryLater(attempt, { kind: 'no_leader', shard });
    const detail = `shard ${shardName(shard)} lost its leader or connection: the write may have been applied`;
    this.#fail(operation, 'outcome_unknown', detail);
  }

  #retryLater(attempt: Attempt, reason: WaitReason): void {
    if (!attempt.current) return;
    attempt.operation.inFlight = false;
    this.#wait(attempt.operation, reason);
  }

  /** Parks the operation until `wake` or its next retry. Polling covers events on other nodes, such as an unfreeze. */
  #wait(operation: Operation, reason: WaitReason): void {
    operation.waitReason = reason;
    const retryMs = operation.attempt > FAST_ATTEMPTS ? SLOW_RETRY_MS - SWEEP_MS : RETRY_MS;
    operation.retryAtMs = this.#options.clock.monotonicMs() + retryMs;
    this.#waiting.add(operation);
  }

  #wrongShard(operation: Operation, leader: NodeId | null): void {
    this.#release(operation);
    operation.wrongShard(this.#options.maps.epoch, leader);
  }

  #abandon(operation: Operation): void {
    this.#release(operation);
    operation.abandon(this.#options.maps.epoch, 'this node was suspended or paused');
  }

  /** Fails the operation after the shard has rejected an attempt. */
  #reject(operation: Operation, error: ApiError): void {
    operation.maybeApplied--;
    this.#failUnapplied(operation, error);
  }

  #failUnapplied(operation: Operation, error: ApiError): void {
    this.#release(operation);
    operation.reject(this.#options.maps.epoch, error);
  }

  #finish(operation: Operation, outcome: Outcome): void {
    this.#release(operation);
    if (operation.attempt === 1) this.#options.recordLatency(operation.elapsedMs);
    operation.finish(outcome);
  }

  #fail(operation: Operation, code: 'conflict' | 'internal' | 'outcome_unknown', detail: string): void {
    this.#release(operation);
    operation.fail({
      code,
      detail,
      shard: shardName(operation.shard),
      slot: operation.slot,
      epoch: this.#options.maps.epoch,
    });
  }

  #release(operation: Operation): void {
    if (this.#active.delete(operation)) this.#admission.leave(operation.admittedShard, operation.valueBytes);
    this.#waiting.delete(operation);
  }

  /**
   * Resending a write that is already in the leader's log only adds to the backlog that delays it. A local proposal is
   * therefore not repeated while this node leads. A remote leader may have dropped the request, so it is resent with
   * exponential backoff.
   */
  #mayRetry(operation: Operation, nowMs: number): boolean {
    if (!operation.inFlight) return true;
    if (!operation.isIdempotent) return false;
    const { shard, to, maybeApplied, retryAtMs } = operation;
    const { self, leaders, attemptMs } = this.#options;
    if (!operation.isWrite) return true;
    if (to === self) return leaders.localReplica(shard)?.isLeader !== true;
    return leaders.leaderOf(shard) !== to || nowMs >= retryAtMs + attemptMs * (RESEND_BACKOFF ** maybeApplied - 1);
  }

  #sweep(): void {
    this.#sweeper = null;
    const now = this.#options.clock.monotonicMs();
    for (const operation of this.#active.all()) {
      if (operation.finished) {
        this.#release(operation);
      } else if (operation.deadlineMs <= now) {
        this.#release(operation);
        operation.expire(this.#options.maps.epoch, this.#options.describeUnhealthy(operation.awaitedShard));
      } else if (operation.retryAtMs <= now && this.#mayRetry(operation, now)) {
        this.#attempt(operation);
      }
    }
    if (this.#active.size > 0 && !this.#closed) {
      this.#sweeper = this.#options.clock.after(SWEEP_MS, () => this.#sweep());
    }
  }
}

/** Rejections that a timeout error reports. All others are reported as `no_leader`. */
const WAIT_REASONS = ['overloaded', 'disk_full', 'clock_unsynced', 'too_stale', 'locked'] as const;

/** Rejections that come from the leader. Dropping it from the cache would resend pending writes while it is busy. */
const LEADER_REJECTIONS: readonly Rejection[] = ['overloaded', 'disk_full', 'clock_unsynced', 'transferring', 'locked'];

const PHASES: Readonly<Record<number, string>> = {
  [SlotState.None]: 'not_owned',
  [SlotState.Own]: 'owned',
  [SlotState.Exporting]: 'exporting',
  [SlotState.Frozen]: 'frozen',
  [SlotState.Purging]: 'moved',
  [SlotState.Importing]: 'importing',
};
