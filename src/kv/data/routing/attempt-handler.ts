/**
 * Decides what follows an attempt: an outcome, or a retry. A write is retried only after a definite rejection or if it
 * has an idempotency key.
 */

import { SlotState, shardName } from '../../../shardctrl/index.ts';
import { isRefusal, refusalError } from '../../api/data/op-traits.ts';
import { isReserved } from '../../api/data/reserved-keys.ts';
import type { GetRequest } from '../../api/index.ts';
import type { Components } from '../../cluster/components.ts';
import type { LocalExecutor } from '../../cluster/executor/local-executor.ts';
import type { Rejection } from '../../cluster/executor/proposer.ts';
import { encodePositions, positionOf } from '../../cluster/replica/session-position.ts';
import { kvMachineOf } from '../../cluster/replica/state-access.ts';
import { type CallResult, ERROR_BACKOFF_MS } from '../../cluster/rpc/rpc.ts';
import {
  type Blocked,
  decodeLookup,
  decodeResult,
  isWriteResult,
  type KvResult,
  type LookupResult,
  type NotServing,
} from '../../storage/store/index.ts';
import type { Attempt, AttemptOwner } from './attempt.ts';
import { decodeForwardReply, type ForwardReply } from './forward-codec.ts';
import type { LeaderSearch } from './leader-search.ts';
import type { Operation, WaitReason } from './operation.ts';
import { foundOutcome, txnOutcome, withCounter, writeOutcome } from './outcomes.ts';
import type { PendingOperations } from './pending-operations.ts';

const IDEMPOTENCY_CONFLICT = 'the Idempotency-Key was used for another request on this key within the last 10 minutes';

/** Rejections that a timeout error reports. All others are reported as `no_leader`. */
const WAIT_REASONS = ['overloaded', 'disk_full', 'clock_unsynced', 'too_stale', 'locked', 'late'] as const;

/** Rejections that come from the leader. Dropping it from the cache would resend pending writes while it is busy. */
const LEADER_REJECTIONS: readonly Rejection[] = ['overloaded', 'disk_full', 'clock_unsynced', 'transferring', 'locked'];

const PHASES: Readonly<Record<number, string>> = {
  [SlotState.None]: 'not_owned',
  [SlotState.Own]: 'owned',
  [SlotState.Exporting]: 'exporting',
  [SlotState.Frozen]: 'frozen',
  [SlotState.Importing]: 'importing',
};

export interface AttemptHandlerOptions extends Components<'maps' | 'leaders' | 'clusterClock'> {
  readonly executor: LocalExecutor;
}

export class AttemptHandler implements AttemptOwner {
  readonly #options: AttemptHandlerOptions;
  readonly #pending: PendingOperations;
  readonly #search: LeaderSearch;

  constructor(options: AttemptHandlerOptions, pending: PendingOperations, search: LeaderSearch) {
    this.#options = options;
    this.#pending = pending;
    this.#search = search;
  }

  onReadReady(attempt: Attempt): void {
    const { operation, shard } = attempt;
    if (operation.finished) return;
    const replica = this.#options.leaders.localReplica(shard);
    if (replica === undefined) return attempt.rejected('not_leader');
    if (operation.batch?.overflow) return this.#pending.finish(operation, operation.batch.overflow);
    operation.context.session?.observe(positionOf(replica, this.#options.maps));
    const { key, knownRevision } = operation.request as GetRequest;
    const result = this.#options.executor.lookup(replica, operation.slot, key, knownRevision);
    this.#onLookup(attempt, result, kvMachineOf(replica).clockMs);
  }

  /** Handles the end of a forwarded attempt. */
  onCallResult(attempt: Attempt, result: CallResult): void {
    // Record this even if the operation has finished, so that later ones avoid the node.
    if (result.kind !== 'reply') this.#search.onFailure(attempt.shard, attempt.to, result.kind === 'unsent');
    if (attempt.operation.finished) return;
    if (result.kind === 'reply') return this.#onReply(attempt, decodeForwardReply(result.body));
    if (result.kind === 'unsent') attempt.rejected('not_leader');
    else if (result.kind === 'error') this.#onErrorReply(attempt, result.message);
    else attempt.unknown();
  }

  /** The peer's handler may have failed after proposing, so the outcome of a write is unknown. */
  #onErrorReply(attempt: Attempt, message: string): void {
    const { operation, shard, to } = attempt;
    if (operation.isIdempotent) this.#pending.backOff(attempt, { kind: 'unreachable', shard }, ERROR_BACKOFF_MS);
    else operation.abandon(this.#options.maps.epoch, `${to} returned an error (${message})`);
  }

  #onReply(attempt: Attempt, reply: ForwardReply): void {
    const { operation, shard, to } = attempt;
    if (reply.kind === 'unknown') return attempt.unknown();
    if (reply.kind === 'late') {
      // If the deadline was wrong because the leader's clock has moved, this corrects it for the retry.
      const { clusterClock } = this.#options;
      clusterClock.deadlines.observe(to, reply.nowMs, clusterClock.monotonicMs() - attempt.sentMs);
      return attempt.rejected('late');
    }
    if (reply.kind === 'result') operation.context.session?.observe(reply.position);
    if (reply.kind === 'rejected') {
      const redirect = this.#search.onRejection(shard, to, LEADER_REJECTIONS.includes(reply.reason), reply.leader);
      // Follow only the first redirects at once: two nodes may name each other.
      const mayFollow = operation.attempt < 3 || (redirect === 'unverified' && operation.isWrite);
      attempt.rejected(reply.reason, redirect !== 'none' && mayFollow);
    } else if (operation.isWrite) {
      this.#search.onSuccess(shard, to);
      const result = decodeResult(reply.body);
      if (result.kind === 'undecodable') attempt.unknown();
      else attempt.applied(result);
    } else {
      const found = decodeLookup(reply.body);
      if (found.kind === 'undecodable') attempt.unknown();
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
    if (isRefusal(result))
      return operation.reject(
        maps.epoch,
        withCounter(refusalError(result, shardName(attempt.shard)), operation.request),
      );
    if (isWriteResult(result)) return this.#pending.finish(operation, writeOutcome(result, attempt.shard));
    switch (result.kind) {
      case 'committed':
        operation.context.session?.observe(encodePositions(result.positions, maps));
        return this.#pending.finish(operation, txnOutcome(result));
      case 'batched':
      case 'recorded':
        return this.#pending.finish(operation, { kind: 'applied', result, shard: attempt.shard });
      case 'txn_invalid': {
        const { kind, ...error } = result;
        return operation.reject(maps.epoch, withCounter(error, operation.request));
      }
      case 'blocked':
        return this.#onBlocked(attempt, result);
      case 'conflict':
        return this.#fail(operation, 'conflict', IDEMPOTENCY_CONFLICT);
      case 'not_serving':
        if (attempt.current) this.#onNotServing(operation, result);
        return;
      case 'malformed':
        return this.#fail(operation, 'internal', `the shard could not decode the command: ${result.detail}`);
      default:
        return this.#fail(operation, 'internal', `unexpected result from the shard: ${result.kind}`);
    }
  }

  #onBlocked(attempt: Attempt, { cause, shard = attempt.shard, slot = attempt.operation.slot }: Blocked): void {
    const reason: WaitReason =
      cause === 'slot_moving' ? { kind: cause, shard, slot, phase: 'not_served', move: 0 } : { kind: cause, shard };
    // An attempt that is still waiting at the deadline would turn a definite failure into an unknown outcome.
    this.#pending.retryIfTimeAllows(attempt, reason);
  }

  /** @param clockMs the replicated clock of the replica that was read */
  #onLookup(attempt: Attempt, result: LookupResult, clockMs: number): void {
    const { operation, shard, current } = attempt;
    switch (result.kind) {
      case 'found': {
        const { expiresMs } = result.record;
        // Wait for the deletion to commit. Reporting the key as missing could contradict a node with a slower clock.
        if (this.#isOverdue(operation, expiresMs)) return this.#pending.retryLater(attempt, { kind: 'overdue', shard });
        const expiresInMs = expiresMs === 0 ? null : this.#expiresInMs(expiresMs, clockMs);
        const expiresAtMs = expiresMs === 0 ? undefined : expiresMs + this.#options.clusterClock.unixOffsetMs;
        return this.#pending.finish(operation, foundOutcome(result.record, expiresInMs, expiresAtMs, shard));
      }
      case 'missing':
        return this.#pending.finish(operation, { kind: 'missing', shard: shardName(shard) });
      case 'not_serving':
        if (current) this.#onNotServing(operation, result);
        return;
    }
  }

  /** True if the key is overdue for expiry. Always false for stale reads, and for leases, which have a grace period. */
  #isOverdue({ request }: Operation, expiresMs: number): boolean {
    if (request.kind !== 'get' || request.consistency === 'stale' || isReserved(request.key)) return false;
    return this.#options.clusterClock.isOverdue(expiresMs);
  }

  #expiresInMs(expiresMs: number, clockMs: number): number {
    return Math.max(1, Math.ceil(expiresMs - Math.max(clockMs, this.#options.clusterClock.nowMs())));
  }

  #onNotServing(operation: Operation, result: NotServing): void {
    operation.inFlight = false;
    const { shard, slot } = operation;
    const { maps } = this.#options;
    if (maps.restoreError !== null) return operation.reject(maps.epoch, maps.restoreError);
    // A replica that is still importing may only be lagging, so the ownership hint stays.
    if (result.state !== SlotState.Importing) maps.dropHint(slot, shard);
    // A newer map may have arrived during the attempt.
    if (maps.ownerOf(slot) !== shard) return this.#pending.attemptNow(operation);
    if (operation.context.noForward && result.state === SlotState.None) {
      return operation.wrongShard(maps.epoch, this.#search.remoteLeader(shard));
    }
    const phase = PHASES[result.state] ?? 'unknown';
    this.#pending.wait(operation, { kind: 'slot_moving', shard, phase, move: result.move });
  }

  onRejected(attempt: Attempt, reason: Rejection, retryNow: boolean): void {
    const { operation, shard } = attempt;
    if (operation.finished || !attempt.current) return;
    // Deletions pass a full disk, and only some writes need a synchronized clock, so a batch is divided.
    if (operation.request.kind === 'batch' && (reason === 'disk_full' || reason === 'clock_unsynced'))
      return operation.reject(this.#options.maps.epoch, {
        code: 'unavailable',
        detail: `shard ${shardName(shard)} refused the batch (${reason})`,
      });
    const kind = WAIT_REASONS.find((known) => known === reason) ?? 'no_leader';
    if (retryNow && kind === 'no_leader') {
      operation.inFlight = false;
      return this.#pending.attemptNow(operation);
    }
    this.#pending.retryLater(attempt, { kind, shard });
  }

  onUnknown(attempt: Attempt): void {
    const { operation, shard } = attempt;
    if (operation.finished) return;
    if (operation.isIdempotent) return this.#pending.retryLater(attempt, { kind: 'no_leader', shard });
    const detail = `shard ${shardName(shard)} lost its leader or connection: the write may have been applied`;
    this.#fail(operation, 'outcome_unknown', detail);
  }

  #fail(operation: Operation, code: 'conflict' | 'internal' | 'outcome_unknown', detail: string): void {
    operation.failOnShard(this.#options.maps.epoch, { code, detail });
  }
}
