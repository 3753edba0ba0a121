/**
 * Routes a key request to its shard's leader, locally or by forwarding, and retries through elections, slot migrations
 * and outdated maps until the deadline. This module chooses where each attempt goes. See docs/design/routing.md.
 */

import type { NodeId, Replica, ReplicaHost } from '../../../raft/index.ts';
import { LEVEL_6 } from '../../../shardctrl/index.ts';
import type { GetRequest, KvOutcome, KvRequest, RequestContext, TxnOutcome } from '../../api/index.ts';
import type { ShardOutages } from '../../cluster/outages/shard-outages.ts';
import type { StuckLock } from '../../cluster/outages/stuck-locks.ts';
import { hasReached } from '../../cluster/replica/session-position.ts';
import { MAX_REQUEST_AGE_MS } from '../../cluster/rpc/deadline.ts';
import type { CallResult, Rpc } from '../../cluster/rpc/rpc.ts';
import { Method } from '../../cluster/rpc/typed-rpc.ts';
import {
  appendsOf,
  encodeCommand,
  type KvCommand,
  keysOf,
  type LockRange,
  levelOf,
  lockKey,
  lockName,
  lockRange,
  logTailsOf,
} from '../../storage/store/index.ts';
import { AdaptiveTimeout } from './adaptive-timeout.ts';
import { Attempt } from './attempt.ts';
import { AttemptHandler, type AttemptHandlerOptions } from './attempt-handler.ts';
import { Bundler } from './bundle.ts';
import { encodeGetRequest, encodeWriteRequest } from './forward-codec.ts';
import { asFreeingCommand, type FreeingOptions } from './freeing-writes.ts';
import { JoinedWrites } from './joined-writes.ts';
import { LeaderSearch } from './leader-search.ts';
import {
  type CommandOutcome,
  leaderlessBound,
  Operation,
  type Outcome,
  type RoutedRequest,
  type RoutedTxn,
  type SharedBatch,
  sessionIndexOf,
  stalenessBound,
  type WaitReason,
} from './operation.ts';
import { PendingOperations, type PendingOperationsOptions } from './pending-operations.ts';

/** Keeps a forwarded call open past the deadline, so that the operation expires first and reports the cause. */
const CALL_GRACE_MS = 100;

interface RouterOptions extends PendingOperationsOptions, AttemptHandlerOptions {
  readonly host: ReplicaHost;
  readonly rpc: Rpc;
  readonly outages: ShardOutages;
}

const keysOfRequest = (request: RoutedRequest) =>
  request.kind === 'txn' ? keysOf(request.part) : [lockKey(request.key)];

const rangesOf = (request: RoutedRequest): LockRange[] =>
  (request.kind === 'txn' && request.part.ranges?.map(lockRange)) || [];

/** Names what may need a higher feature level, for the error. An increment without bounds needs none. */
const FEATURES: Partial<Record<RoutedRequest['kind'], string>> = {
  txn: 'an operation of this request',
  incr: 'incr with min or max',
  copy: 'log_stamp',
};
const featureOf = ({ kind }: RoutedRequest): string => FEATURES[kind] ?? kind;

export class Router {
  readonly #options: RouterOptions;
  readonly #pending: PendingOperations;
  readonly #readTimeouts: AdaptiveTimeout;
  readonly #search: LeaderSearch;
  readonly #handler: AttemptHandler;

  constructor(options: RouterOptions) {
    this.#options = options;
    const get: FreeingOptions['get'] = (request, context) =>
      new Promise((done) => this.execute(request, context, done));
    this.#pending = new PendingOperations(
      options,
      (operation) => this.#attempt(operation),
      (operation) => (options.outages.isEmpty ? null : options.outages.errorOf([], this.#stuckLocksOf(operation))),
      (operation, consistency) =>
        asFreeingCommand({ maps: options.maps, isFull: options.isFull, get }, operation, consistency),
    );
    this.#readTimeouts = new AdaptiveTimeout(options.attemptMs);
    this.#search = new LeaderSearch(options, () => this.wake());
    this.#handler = new AttemptHandler(options, this.#pending, this.#search);
    options.maps.onChange(() => this.wake());
  }

  get active(): number {
    return this.#pending.size;
  }

  /** Total number of requests admitted. */
  get admitted(): number {
    return this.#pending.admitted;
  }

  execute(request: KvRequest, context: RequestContext, done: (outcome: KvOutcome) => void, batch?: SharedBatch): void {
    if (request.kind === 'get') this.#admit(request, null, context, done, batch);
    else if (batch === undefined) this.#admit(request, encodeCommand(request, 0), context, done);
    else batch.writes.add(request, context, done);
  }

  /** Returns what the operations of one batch pass to `execute`. */
  newBatch({ span }: RequestContext): SharedBatch {
    const { rpc, clock, maps } = this.#options;
    const writes = new JoinedWrites({ clock, maps, start: (operation) => this.#pending.add(operation) });
    return { reads: new Bundler(rpc, span), writes, overflow: null };
  }

  transact(request: RoutedTxn, context: RequestContext, done: (outcome: TxnOutcome) => void): void {
    this.#admit(request, encodeCommand({ kind: 'txn', part: request.part, shard: 0 }, 0), context, done);
  }

  /** Proposes a step of a range deletion to the shard that serves `key`. It is repeated after an unknown outcome. */
  propose(
    key: Buffer,
    command: Extract<KvCommand, { readonly kind: 'delete_keys' | 'record_outcome' }>,
    context: RequestContext,
  ): Promise<CommandOutcome> {
    return new Promise((resolve) => this.#admit({ kind: 'command', key }, encodeCommand(command, 0), context, resolve));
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
    this.#pending.add(operation);
  }

  /** Retries all waiting operations. Call when leadership or slot ownership has changed. */
  wake(): void {
    this.#pending.wake();
  }

  close(): void {
    this.#pending.close();
  }

  #attempt(operation: Operation): void {
    if (operation.isWrite && this.#isTooOld(operation))
      return operation.abandon(this.#options.maps.epoch, 'this node was suspended or paused');
    operation.shard = this.#options.maps.ownerOf(operation.slot);
    if (operation.shard === 0) return this.#pending.wait(operation, { kind: 'no_map' });
    const { levelError, epoch } = this.#options.maps;
    if (levelError !== null) return operation.reject(epoch, levelError);
    if (!this.#options.outages.isEmpty && this.#failIfLost(operation)) return;
    operation.attempt++;
    if (operation.isWrite) this.#attemptWrite(operation);
    else this.#attemptRead(operation, operation.request as GetRequest);
  }

  #mayForward({ context, shard }: Operation): boolean {
    return !context.noForward || (!context.staysInWorker && this.#search.mayBeLedBySibling(shard));
  }

  /** Returns true if the operation needs a lost shard. It then fails, or is attempted again if the shard is back. */
  #failIfLost(operation: Operation): boolean {
    const { outages, maps, leaders, isFull } = this.#options;
    const { request, context, shard, slot } = operation;
    // A write that may have been applied keeps its time to learn the outcome. The others fail with a more specific error.
    if (operation.maybeApplied > 0 || (operation.addsData && isFull(shard))) return false;
    if (context.noForward && leaders.localReplica(shard) === undefined) return false;
    const check = outages.check(
      [
        ...keysOfRequest(request).map((key) => maps.ownerOf(key.slot)),
        ...rangesOf(request).flatMap(({ slots }) => maps.ownersOf(slots).map(({ id }) => id)),
      ],
      this.#stuckLocksOf(operation),
      Math.max(context.timeoutMs, request.kind === 'get' ? leaderlessBound(request) : 0),
    );
    if (check === null) return false;
    operation.waitReason = { kind: 'no_leader', shard };
    operation.retryAtMs = operation.deadlineMs;
    void check.then((error) =>
      error === null ? this.#pending.attemptNow(operation) : operation.reject(maps.epoch, { slot, ...error }),
    );
    return true;
  }

  #stuckLocksOf({ request }: Operation): StuckLock[] {
    const { locks } = this.#options.outages;
    if (request.kind === 'command' || request.kind === 'batch') return [];
    if (request.kind === 'get') return request.consistency === 'stale' ? [] : locks.on([lockName(request.key)]);
    const tails = logTailsOf(request.kind === 'txn' ? appendsOf(request.part) : [request]);
    return [...locks.onWrites([...keysOfRequest(request), ...tails]), ...locks.inRanges(rangesOf(request))];
  }

  /** True if a host suspend or process pause may have delayed the request by more than `MAX_REQUEST_AGE_MS`. */
  #isTooOld(operation: Operation): boolean {
    return operation.spansSuspend || this.#options.host.maxMessageAgeMs() > MAX_REQUEST_AGE_MS;
  }

  #attemptWrite(operation: Operation): void {
    const { self, maps, leaders, clusterClock, executor } = this.#options;
    const { shard } = operation;
    const error = maps.requireLevel(levelOf(operation.command!, maps.level), featureOf(operation.request));
    if (error !== null) return this.#pending.finish(operation, { kind: 'failed', error });
    const replica = leaders.localReplica(shard);
    if (leaders.leaderOf(shard) === self && replica?.isLeader === true) {
      // Only the first attempt owns the buffer: afterwards it may be in the log.
      const buffer = operation.attempt === 1 ? 'owned' : 'shared';
      const attempt = this.#startAttempt(operation, self, replica);
      return executor.write(replica, operation.slot, operation.command!, buffer, attempt);
    }
    // A leader of release 0.7.0 would propose a forwarded batch without checking its writes. They then go singly.
    const tooNew = operation.request.kind === 'batch' ? maps.requireLevel(LEVEL_6, 'a batch') : null;
    if (tooNew !== null) return operation.reject(maps.epoch, tooNew);
    if (!this.#mayForward(operation)) return this.#redirectOrWait(operation);
    const to = this.#search.target(shard, operation.attempt);
    if (to === null) return this.#pending.wait(operation, { kind: 'no_leader', shard });
    const deadlineMs = clusterClock.deadlines.forPeer(to, operation.writeDeadlineMs);
    this.#forward(
      operation,
      to,
      Method.Write,
      encodeWriteRequest(shard, operation.slot, operation.command!, deadlineMs),
    );
  }

  #attemptRead(operation: Operation, request: GetRequest): void {
    const { maps, self, leaders, executor } = this.#options;
    const { shard, attempt } = operation;
    if (operation.batch?.overflow) return this.#pending.finish(operation, operation.batch.overflow);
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
    if (!this.#mayForward(operation)) return this.#redirectOrWait(operation);
    const reason: WaitReason = maxStalenessMs === null ? { kind: 'no_leader', shard } : { kind: 'too_stale', shard };
    const others = maps.replicasOf(shard).filter((node) => node !== self);
    const leader = leaders.leaderOf(shard);
    // With a local replica only every second attempt gets here, so halve the count to reach every peer.
    const next = others[(replica === undefined ? attempt : Math.floor(attempt / 2)) % others.length];
    const to = leader !== null && leader !== self && attempt <= 2 ? leader : next;
    if (to === undefined) return this.#pending.wait(operation, reason);
    const { key, knownRevision } = request;
    const body = encodeGetRequest({ shard, maxStalenessMs, sessionIndex, knownRevision, key });
    this.#forward(operation, to, Method.Get, body);
  }

  #shouldReadLocally(
    { attempt, context, shard }: Operation,
    replica: Replica,
    maxStalenessMs: number | null,
    sessionIndex: number | null,
  ): boolean {
    if (maxStalenessMs === null && replica.isLeader) return true;
    if (context.noForward) return maxStalenessMs !== null || hasReached(replica, sessionIndex);
    // Every second attempt goes to a peer, in case this replica is partitioned or lagging.
    if (attempt % 2 === 0 || (attempt === 1 && this.#options.leaders.prefersLeader(shard))) return false;
    if (maxStalenessMs !== null) return replica.isLeader || replica.stalenessMs() <= maxStalenessMs;
    if (hasReached(replica, sessionIndex)) return true;
    return replica.leaderNode !== null && this.#options.leaders.canConfirmRead(replica);
  }

  /** Fails a no-forward request with `wrong_shard`, unless the local replica is about to learn of a leader. */
  #redirectOrWait(operation: Operation): void {
    const { shard } = operation;
    const leader = this.#search.remoteLeader(shard);
    if (leader !== null || this.#options.leaders.localReplica(shard) === undefined)
      return operation.wrongShard(this.#options.maps.epoch, leader);
    this.#pending.wait(operation, { kind: 'no_leader', shard });
  }

  #forward(operation: Operation, to: NodeId, method: Method, body: Buffer): void {
    const attempt = this.#startAttempt(operation, to);
    const { batch, shard, deadlineMs } = operation;
    const timeoutMs = deadlineMs - attempt.sentMs + CALL_GRACE_MS;
    const done = (result: CallResult): void => this.#onCallResult(attempt, result);
    if (batch === undefined) this.#options.rpc.call(to, method, body, timeoutMs, done, attempt.span);
    else batch.reads.add({ to, shard, body, timeoutMs, done });
  }

  #startAttempt(operation: Operation, to: NodeId, replica?: Replica): Attempt {
    operation.inFlight = true;
    operation.to = to;
    const now = this.#options.clock.monotonicMs();
    const timeoutMs = operation.isWrite
      ? this.#options.attemptMs
      : this.#readTimeouts.timeoutMs(to, now, operation.deadlineMs);
    operation.retryAtMs = now + timeoutMs;
    return new Attempt(this.#handler, operation, to, now, replica);
  }

  #onCallResult(attempt: Attempt, result: CallResult): void {
    if (result.kind === 'reply' && !attempt.operation.isWrite) {
      const now = this.#options.clock.monotonicMs();
      this.#readTimeouts.record(attempt.to, now - attempt.sentMs, now);
    }
    this.#handler.onCallResult(attempt, result);
  }
}
