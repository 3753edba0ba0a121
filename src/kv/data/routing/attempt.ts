/**
 * One attempt of an operation. It is the waiter passed to the executor, which avoids closures on the hot path. A
 * superseded attempt no longer triggers retries, but its result can still complete the operation.
 *
 * An attempt of a write counts as possibly applied from its creation until its own result proves otherwise. Only this
 * class draws that conclusion, on which the difference between 503 and 504 rests.
 */
import type { GroupId, NodeId, Replica } from '../../../raft/index.ts';
import { isRefusal } from '../../api/data/op-traits.ts';
import type { Span } from '../../api/telemetry/tracing.ts';
import type { KeyReadWaiter } from '../../cluster/executor/local-executor.ts';
import type { KeyWriteWaiter, Rejection } from '../../cluster/executor/proposer.ts';
import type { KvResult } from '../../storage/store/index.ts';
import type { Operation, WriteAttempt } from './operation.ts';

/** Results by which a shard declines a write without changing or recording anything. */
const NOT_APPLIED: ReadonlySet<KvResult['kind']> = new Set(['not_serving', 'blocked', 'txn_invalid']);

/** Receives the outcome of an attempt. */
export interface AttemptOwner {
  onApplied(attempt: Attempt, result: KvResult): void;
  onRejected(attempt: Attempt, reason: Rejection, retryNow: boolean): void;
  onUnknown(attempt: Attempt): void;
  onReadReady(attempt: Attempt): void;
}

export class Attempt implements KeyWriteWaiter, KeyReadWaiter, WriteAttempt {
  readonly owner: AttemptOwner;
  readonly operation: Operation;
  readonly number: number;
  /** The slot's owner when the attempt started. */
  readonly shard: GroupId;
  readonly to: NodeId;
  readonly sentMs: number;
  /** Undefined if the attempt was forwarded. */
  readonly replica: Replica | undefined;
  readonly previous: WriteAttempt | null;
  #state: 'pending' | 'maybe_applied' | 'not_applied' = 'pending';

  constructor(owner: AttemptOwner, operation: Operation, to: NodeId, sentMs: number, replica?: Replica) {
    this.owner = owner;
    this.operation = operation;
    this.number = operation.attempt;
    this.shard = operation.shard;
    this.to = to;
    this.sentMs = sentMs;
    this.replica = replica;
    this.previous = operation.isWrite ? operation.addWrite(this) : null;
  }

  get maybeApplied(): boolean {
    return this.#state !== 'not_applied';
  }

  /** False once a later attempt has started. */
  get current(): boolean {
    return this.operation.attempt === this.number;
  }

  get span(): Span | undefined {
    return this.operation.context.span;
  }

  get deadlineMs(): number {
    return this.operation.writeDeadlineMs;
  }

  applied(result: KvResult): void {
    this.#settle(NOT_APPLIED.has(result.kind) || isRefusal(result) ? 'not_applied' : 'maybe_applied');
    this.owner.onApplied(this, result);
  }

  rejected(reason: Rejection = 'not_leader', retryNow = false): void {
    this.#settle('not_applied');
    this.owner.onRejected(this, reason, retryNow);
  }

  unknown(): void {
    this.#settle('maybe_applied');
    this.owner.onUnknown(this);
  }

  isWanted(): boolean {
    return !this.operation.finished && !this.operation.batch?.overflow;
  }

  ready(): void {
    this.owner.onReadReady(this);
  }

  #settle(state: 'maybe_applied' | 'not_applied'): void {
    // A rejection after an unknown outcome would turn a write that may be in the log into a definite failure.
    if (this.#state !== 'pending' && this.operation.isWrite) throw new Error('invariant: a write attempt ended twice');
    this.#state = state;
  }
}
