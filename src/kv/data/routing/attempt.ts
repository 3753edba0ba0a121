/**
 * One attempt of an operation. It is the waiter passed to the executor, which avoids closures on the hot path. A
 * superseded attempt no longer triggers retries, but its result can still complete the operation.
 */
import type { GroupId, NodeId, Replica } from '../../../raft/index.js';
import type { Span } from '../../api/tracing.js';
import type { KeyReadWaiter, KeyWriteWaiter, Rejection } from '../../cluster/replica/local-executor.js';
import type { KvResult } from '../../storage/store/index.js';
import type { Operation } from './operation.js';

/** Receives the outcome of an attempt. */
export interface AttemptOwner {
  onApplied(attempt: Attempt, result: KvResult): void;
  onRejected(attempt: Attempt, reason: Rejection): void;
  onUnknown(attempt: Attempt): void;
  onReadReady(attempt: Attempt): void;
}

export class Attempt implements KeyWriteWaiter, KeyReadWaiter {
  readonly owner: AttemptOwner;
  readonly operation: Operation;
  readonly number: number;
  /** The slot's owner when the attempt started. */
  readonly shard: GroupId;
  readonly to: NodeId;
  readonly sentMs: number;
  /** Undefined if the attempt was forwarded. */
  readonly replica: Replica | undefined;

  constructor(owner: AttemptOwner, operation: Operation, to: NodeId, sentMs: number, replica?: Replica) {
    this.owner = owner;
    this.operation = operation;
    this.number = operation.attempt;
    this.shard = operation.shard;
    this.to = to;
    this.sentMs = sentMs;
    this.replica = replica;
  }

  /** False once a later attempt has started. */
  get current(): boolean {
    return this.operation.attempt === this.number;
  }

  get span(): Span | undefined {
    return this.operation.context.span;
  }

  applied(result: KvResult): void {
    this.owner.onApplied(this, result);
  }

  rejected(reason: Rejection = 'not_leader'): void {
    this.owner.onRejected(this, reason);
  }

  unknown(): void {
    this.owner.onUnknown(this);
  }

  ready(): void {
    this.owner.onReadReady(this);
  }
}
