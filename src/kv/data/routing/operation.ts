/** The state of one key request across its attempts, and the error it fails with if none of them succeeds. */

import { type Clock, type GroupId, type NodeId, wallClockOffsetMs } from '../../../raft/index.ts';
import { shardName, slotOfKey } from '../../../shardctrl/index.ts';
import { FULL_DISK_REMEDY } from '../../api/data/growth-limits.ts';
import { valueBytesOf } from '../../api/data/op-traits.ts';
import type {
  ApiError,
  Idempotency,
  KvOutcome,
  KvRequest,
  KvWrite,
  ReadMode,
  RequestContext,
  TxnOutcome,
} from '../../api/index.ts';
import { MAX_STALENESS_MS } from '../../api/limits/cluster-limits.ts';
import { MAX_REQUEST_AGE_MS } from '../../cluster/rpc/deadline.ts';
import { addsData, type KvResult, type TxnPart } from '../../storage/store/index.ts';
import type { Bundler } from './bundle.ts';

/** A transaction, routed like a write to its anchor key. */
export interface RoutedTxn {
  readonly kind: 'txn';
  readonly key: Buffer;
  readonly idempotency: Idempotency | null;
  readonly part: TxnPart;
}

/** A step of a range deletion, routed like a write to `key`. It must be safe to repeat. */
interface RoutedCommand {
  readonly kind: 'command';
  readonly key: Buffer;
}

/** The writes of a batch to one shard, routed like a write to the first of their keys. */
interface RoutedBatch {
  readonly kind: 'batch';
  readonly key: Buffer;
  readonly writes: number;
  readonly isIdempotent: boolean;
  /** Called instead of a retry unless the batch is idempotent, because some of its writes may be. */
  readonly retryPart: () => void;
}

export type CommandOutcome =
  | { readonly kind: 'applied'; readonly result: KvResult; readonly shard: GroupId }
  | { readonly kind: 'failed'; readonly error: ApiError };

export type RoutedRequest = KvRequest | RoutedTxn | RoutedCommand | RoutedBatch;
export type Outcome = KvOutcome | TxnOutcome | CommandOutcome;

/** Why an operation is waiting. Determines its error if the deadline passes. */
export type WaitReason =
  | { readonly kind: 'no_map' }
  | {
      readonly kind: 'slot_moving';
      readonly shard: GroupId;
      readonly phase: string;
      readonly move: number;
      readonly slot?: number;
    }
  | {
      readonly kind:
        | 'no_leader'
        | 'unreachable'
        | 'too_stale'
        | 'overloaded'
        | 'overdue'
        | 'locked'
        | 'late'
        | 'disk_full'
        | 'clock_unsynced';
      readonly shard: GroupId;
    };

const UNKNOWN_OUTCOME = 'it may or may not have been applied. Read the key, or retry with the same Idempotency-Key';

/** Returns how stale the result of a read may be in milliseconds, or null unless it is a stale read. */
export function stalenessBound({ consistency, maxStalenessMs }: ReadMode): number | null {
  return consistency === 'stale' ? Math.min(maxStalenessMs ?? MAX_STALENESS_MS, MAX_STALENESS_MS) : null;
}

/** Returns for how many milliseconds after losing its leader a shard may still serve the read. */
export const leaderlessBound = (mode: ReadMode): number =>
  stalenessBound(mode) ?? (mode.consistency === 'session' ? MAX_STALENESS_MS : 0);

/** Returns the index that a replica of `shard` must have applied to serve a session read, or null for other reads. */
export function sessionIndexOf({ consistency }: ReadMode, { session }: RequestContext, shard: GroupId): number | null {
  return consistency === 'session' && session !== undefined ? session.requiredIndex(shard) : null;
}

/** What the operations of one batch share. */
export interface SharedBatch {
  readonly reads: Bundler;
  readonly writes: { add(request: KvWrite, context: RequestContext, done: (outcome: KvOutcome) => void): void };
  /** The outcome of all further reads once the response is full; until then null. */
  overflow: KvOutcome | null;
}

/** One attempt of a write, linked to earlier ones. */
export interface WriteAttempt {
  /** False once the attempt's own result has shown that it had no effect and never will. */
  readonly maybeApplied: boolean;
  readonly previous: WriteAttempt | null;
}

export class Operation {
  readonly request: RoutedRequest;
  readonly context: RequestContext;
  readonly slot: number;
  deadlineMs: number;
  /** The encoded write; null for a read. It is replaced if a full disk rejects a write that frees space. */
  command: Buffer | null;
  /** The memory for which the operation is admitted. */
  readonly valueBytes: number;
  readonly #done: (outcome: Outcome) => void;
  readonly #clock: Pick<Clock, 'monotonicMs' | 'wallMs'>;
  /** Offset between the wall and monotonic clocks when the request arrived. */
  #clockOffsetMs: number;
  #latestWrite: WriteAttempt | null = null;
  /** Number of the current attempt, from 1. */
  attempt = 0;
  /** The current attempt is awaiting its response. */
  inFlight = false;
  /** The node that the current attempt was sent to. */
  to: NodeId = '';
  /** Earliest monotonic time for the next attempt. */
  retryAtMs = 0;
  waitReason: WaitReason = { kind: 'no_map' };
  shard: GroupId = 0;
  /** The shard charged for admission, even if the slot migrates later. */
  admittedShard: GroupId = 0;
  batch: SharedBatch | undefined;
  /** See `continueFrom`. */
  isContinuation = false;
  /** Whether `asFreeingCommand` has been asked about the write. */
  freeing: 'unasked' | 'asking' | 'answered' = 'unasked';
  finished = false;
  /** Called before the outcome is delivered. */
  onFinish: ((operation: Operation) => void) | null = null;
  /** Index in `InflightRequests`, or -1. */
  position = -1;

  constructor(
    request: RoutedRequest,
    context: RequestContext,
    command: Buffer | null,
    clock: Pick<Clock, 'monotonicMs' | 'wallMs'>,
    done: (outcome: Outcome) => void,
  ) {
    this.request = request;
    this.context = context;
    this.command = command;
    const isCommand = request.kind === 'txn' || request.kind === 'command' || request.kind === 'batch';
    this.valueBytes = isCommand ? command!.length : valueBytesOf(request);
    this.slot = slotOfKey(request.key);
    this.deadlineMs = clock.monotonicMs() + context.timeoutMs;
    this.#done = done;
    this.#clock = clock;
    this.#clockOffsetMs = wallClockOffsetMs(clock);
  }

  /** Makes this operation the continuation of a part of `earlier`. Call it before the first attempt. */
  continueFrom(earlier: Operation, mayBeApplied: boolean): void {
    this.isContinuation = true;
    this.deadlineMs = earlier.deadlineMs;
    this.#clockOffsetMs = earlier.#clockOffsetMs;
    this.shard = earlier.shard;
    if (mayBeApplied) this.addWrite({ maybeApplied: true, previous: null });
  }

  /** How many key operations it counts as. */
  get weight(): number {
    return this.request.kind === 'batch' ? this.request.writes : 1;
  }

  /** On the monotonic clock. */
  get startedMs(): number {
    return this.deadlineMs - this.context.timeoutMs;
  }

  get elapsedMs(): number {
    return this.#clock.monotonicMs() - this.startedMs;
  }

  /** The monotonic time from which no leader may propose the write. */
  get writeDeadlineMs(): number {
    return this.context.mayApplyLate ? Number.POSITIVE_INFINITY : this.deadlineMs;
  }

  get isWrite(): boolean {
    return this.command !== null;
  }

  /** Differs from `shard` for a transaction that waits for another participant. */
  get awaitedShard(): GroupId {
    return this.inFlight || this.waitReason.kind === 'no_map' ? this.shard : this.waitReason.shard;
  }

  /** True for a read, or a write that has an idempotency key or is harmless to repeat. */
  get isIdempotent(): boolean {
    const { request } = this;
    if (request.kind === 'batch') return request.isIdempotent;
    return (
      request.kind === 'get' ||
      request.kind === 'command' ||
      request.idempotency !== null ||
      this.context.isRepeatable === true
    );
  }

  /** Records a new attempt of the write, and returns the one that it must link to. */
  addWrite(attempt: WriteAttempt): WriteAttempt | null {
    let previous = this.#latestWrite;
    // During an outage a write is rejected hundreds of times. Those attempts need not stay in memory.
    while (previous?.maybeApplied === false) previous = previous.previous;
    this.#latestWrite = attempt;
    return previous;
  }

  /** The number of attempts that may have been applied. Above 0, a failure must be reported as `outcome_unknown`. */
  get maybeApplied(): number {
    let count = 0;
    for (let attempt = this.#latestWrite; attempt !== null; attempt = attempt.previous) {
      if (attempt.maybeApplied) count++;
    }
    return count;
  }

  get #mayHaveWritten(): boolean {
    return this.maybeApplied > 0;
  }

  /** True if the host was suspended for long since the request arrived, or the wall clock was set ahead as much. */
  get spansSuspend(): boolean {
    return wallClockOffsetMs(this.#clock) - this.#clockOffsetMs > MAX_REQUEST_AGE_MS;
  }

  finish(outcome: Outcome): void {
    if (this.finished) return;
    this.finished = true;
    this.onFinish?.(this);
    this.#done(outcome);
  }

  fail(error: ApiError): void {
    this.finish({ kind: 'failed', error });
  }

  /** Like `fail`, but adds where the operation was routed. */
  failOnShard(epoch: number, error: ApiError): void {
    this.fail({ ...error, shard: shardName(this.shard), slot: this.slot, epoch });
  }

  /** Fails the operation at its deadline. `unhealthy` describes the shard's unhealthy members. */
  expire(epoch: number, unhealthy: string): void {
    const { timeoutMs } = this.context;
    if (this.#mayHaveWritten) return this.#outcomeUnknown(epoch, `no response arrived within ${timeoutMs} ms`);
    // A read of a locked key waits at the replica, so an attempt in flight does not mean that the shard is unreachable.
    const isSilent = this.inFlight && this.waitReason.kind !== 'locked';
    const reason: WaitReason = isSilent ? { kind: 'unreachable', shard: this.shard } : this.waitReason;
    this.fail({ slot: this.slot, epoch, ...timeoutError(reason, this.slot, timeoutMs, unhealthy) });
  }

  get addsData(): boolean {
    return this.command !== null && addsData(this.command);
  }

  /** Fails a write that no attempt has applied, because `shard` is full. */
  failForSpace(epoch: number, shard: GroupId): void {
    this.fail({ slot: this.slot, epoch, ...timeoutError({ kind: 'disk_full', shard }, this.slot, 0, '') });
  }

  /** Fails a no-forward request that belongs on another node. `leader` is null if unknown. */
  wrongShard(epoch: number, leader: NodeId | null): void {
    // `wrong_shard` promises that the write was not applied.
    if (this.#mayHaveWritten) {
      return this.#outcomeUnknown(epoch, 'this node lost leadership');
    }
    const shard = shardName(this.shard);
    const detail = `this node does not lead ${shard} (slot ${this.slot}), and the request forbids forwarding`;
    this.failOnShard(epoch, { code: 'wrong_shard', detail, ...(leader === null ? {} : { leader }) });
  }

  /** Fails with a rejection of one attempt. If another attempt may have been applied, the outcome is unknown. */
  reject(epoch: number, error: ApiError): void {
    if (this.#mayHaveWritten) this.#outcomeUnknown(epoch, `only a retry got a response (${error.code})`);
    else this.fail(error);
  }

  /** Fails the operation before its deadline. */
  abandon(epoch: number, cause: string): void {
    if (this.#mayHaveWritten) return this.#outcomeUnknown(epoch, cause);
    this.fail({ slot: this.slot, epoch, code: 'unavailable', detail: `${cause}; try another node` });
  }

  #outcomeUnknown(epoch: number, cause: string): void {
    const shard = shardName(this.shard);
    const detail = `the write was sent to shard ${shard}, but ${cause}: ${UNKNOWN_OUTCOME}`;
    this.failOnShard(epoch, { code: 'outcome_unknown', detail });
  }
}

function timeoutError(reason: WaitReason, slot: number, timeoutMs: number, unhealthy: string): ApiError {
  if (reason.kind === 'no_map') {
    const detail = `this node had no shard map within ${timeoutMs} ms: the controller is unreachable`;
    return { code: 'unavailable', detail };
  }
  const shard = shardName(reason.shard);
  const members = unhealthy === '' ? '' : ` (${unhealthy})`;
  switch (reason.kind) {
    case 'no_leader': {
      const cause = unhealthy === '' ? 'an election is in progress' : 'a majority of its members may be unreachable';
      return {
        code: 'no_leader',
        detail: `shard ${shard} had no leader within ${timeoutMs} ms: ${cause}${members}`,
        shard,
      };
    }
    case 'slot_moving': {
      const moving = reason.slot ?? slot;
      const move = reason.move === 0 ? '' : `, move ${reason.move}`;
      const detail = `slot ${moving} was still migrating after ${timeoutMs} ms (${reason.phase} on ${shard}${move})`;
      return { code: 'slot_moving', detail, shard, slot: moving, phase: reason.phase };
    }
    case 'unreachable':
      return { code: 'unavailable', detail: `shard ${shard} did not respond within ${timeoutMs} ms${members}`, shard };
    case 'late':
      return { code: 'unavailable', detail: `shard ${shard} could not start the write within ${timeoutMs} ms`, shard };
    case 'too_stale': {
      const detail = `no reachable replica of shard ${shard} is within the maximum staleness${members}`;
      return { code: 'unavailable', detail, shard };
    }
    case 'disk_full': {
      const detail = `shard ${shard} is out of disk space (leader full, or most members nearly full): ${FULL_DISK_REMEDY}`;
      return { code: 'unavailable', detail, shard, reason: 'disk_full' };
    }
    case 'clock_unsynced': {
      const detail = `the leader of shard ${shard} has not synchronized its clock with a majority${members}`;
      return { code: 'unavailable', detail, shard };
    }
    case 'overdue':
      return overdueError(reason.shard, members);
    case 'locked':
      return lockedError(reason.shard, timeoutMs);
    case 'overloaded':
      return {
        code: 'overloaded',
        detail: `shard ${shard} has too many uncommitted writes, unfinished transactions or waiting reads`,
        shard,
      };
  }
}

export function lockedError(id: GroupId, timeoutMs: number): ApiError {
  const shard = shardName(id);
  const detail = `a key on shard ${shard} was still locked by a transaction after ${timeoutMs} ms`;
  return { code: 'unavailable', detail, shard };
}

export function overdueError(id: GroupId, members: string): ApiError {
  const shard = shardName(id);
  const detail = `key expired, but shard ${shard} could not commit the deletion; check its disk space${members}`;
  return { code: 'unavailable', detail, shard };
}
