/** Runs the writes that name a lease. Each becomes a transaction that also adds its key to the lease's members. */

import { asBuffer } from '../../../raft/byte-reader.ts';
import type { Timer } from '../../../raft/index.ts';
import { OP_TRAITS } from '../../api/data/op-traits.ts';
import { isOfSomeWrites } from '../../api/errors.ts';
import { membersKey } from '../../api/format/lease-codec.ts';
import type {
  ApiError,
  KvOutcome,
  KvRequest,
  KvWrite,
  LeaseMember,
  RequestContext,
  TxnOp,
  TxnOutcome,
  TxnRequest,
} from '../../api/index.ts';
import { MAX_NARROW_TXN_KEYS } from '../../api/limits/cluster-limits.ts';
import { Deadline } from '../../cluster/rpc/deadline.ts';
import { lockName } from '../../storage/store/index.ts';
import { prune } from './members.ts';
import { observingSession, StoreCalls, type StoreOptions, UNCONDITIONAL } from './store-calls.ts';

/** The share of its timeout for which a put waits for its turn. The rest is for its transaction. */
const TURN_SHARE = 3 / 4;
const BYTES_PER_TXN = 1024 * 1024;
const MAX_CONCURRENT_TXNS = 32;
const NO_TURN: ApiError = {
  code: 'overloaded',
  detail: 'too many writes are waiting to attach keys to this lease; attach many keys with one transaction',
};

type LeasedPut = KvWrite & { readonly kind: 'put'; readonly lease: string };
type Done = (outcome: KvOutcome) => void;

interface QueuedPut {
  readonly put: LeasedPut;
  readonly context: RequestContext;
  readonly done: Done;
  readonly deadlineMs: number;
  /** Fails the put if it stays in the queue for too long. */
  readonly timer: Timer;
}

const joinsLease = (op: TxnOp): op is TxnOp & { readonly lease: string } =>
  'lease' in op && op.lease !== undefined && OP_TRAITS[op.kind].joinsLease;

/**
 * True if a request outside a transaction must also attach its key to a lease. A write that stored its lease without
 * the attachment would leave a key that is not deleted when the lease ends.
 */
export function isLeasedPut(request: KvRequest): request is LeasedPut {
  switch (request.kind) {
    case 'put':
      return request.lease !== undefined;
    case 'get':
    case 'delete':
    case 'incr':
    case 'touch':
    case 'append':
    case 'copy':
    case 'splice':
    case 'attach':
    case 'acquire':
    case 'withdraw':
    case 'release_key':
      return false;
  }
}

function membersByLease(ops: readonly TxnOp[]): Map<string, LeaseMember[]> {
  const byLease = new Map<string, LeaseMember[]>();
  for (const op of ops) {
    if (!joinsLease(op)) continue;
    byLease.getOrInsert(op.lease, []).push({ key: asBuffer(op.key), isLock: OP_TRAITS[op.kind].isLock });
  }
  return byLease;
}

const withAttachments = (ops: readonly TxnOp[]): TxnOp[] => [
  ...ops,
  ...[...membersByLease(ops)].map(
    ([lease, members]): TxnOp => ({ ...UNCONDITIONAL, kind: 'attach', key: membersKey(lease), members }),
  ),
];

const isFull = (outcome: TxnOutcome): boolean => outcome.kind === 'failed' && outcome.error.code === 'lease_full';

interface LeasedWritesOptions extends StoreOptions {
  readonly failed: (error: unknown) => void;
}

export class LeasedWrites {
  readonly #options: LeasedWritesOptions;
  /** The waiting puts of each lease and shard that has a transaction in flight. */
  readonly #queues = new Map<string, Set<QueuedPut>>();

  constructor(options: LeasedWritesOptions) {
    this.#options = options;
  }

  /** Like `KvService.transact`. */
  transact(txn: TxnRequest, context: RequestContext): Promise<TxnOutcome> {
    const hasLease = (op: TxnOp): boolean => 'lease' in op && op.lease !== undefined;
    if (!txn.success.some(hasLease) && !txn.failure.some(hasLease)) return this.#options.kv.transact(txn, context);
    return this.attach(txn, context).then((outcome) => {
      if (outcome.kind === 'failed') return outcome;
      const { length } = outcome.succeeded ? txn.success : txn.failure;
      return { ...outcome, results: outcome.results.slice(0, length) };
    });
  }

  /** Like `transact`, but the results end with that of each lease's attachment. */
  attach(txn: TxnRequest, context: RequestContext): Promise<TxnOutcome> {
    return this.#transact(new StoreCalls(this.#options, context), txn);
  }

  async #transact(calls: StoreCalls, txn: TxnRequest, mayPrune = true): Promise<TxnOutcome> {
    const full = { ...txn, success: withAttachments(txn.success), failure: withAttachments(txn.failure) };
    for (let hasRoom = mayPrune; ;) {
      const outcome = await calls.transact(full, { noForward: calls.context.noForward });
      if (!isFull(outcome) || !hasRoom || calls.deadline.isExpired()) return outcome;
      const room = await this.#makeRoom(calls, txn);
      if (typeof room !== 'boolean') return { kind: 'failed', error: room };
      hasRoom = room;
    }
  }

  /** Prunes the transaction's leases. Returns false if a full one had nothing to prune: the next try is the last. */
  async #makeRoom(calls: StoreCalls, { success, failure }: TxnRequest): Promise<boolean | ApiError> {
    let hasRoom = true;
    for (const [lease, { length }] of [...membersByLease(success), ...membersByLease(failure)]) {
      const pruned = await prune(calls, lease, length);
      if (!pruned.ok) return pruned.error;
      hasRoom &&= pruned.value;
    }
    return hasRoom;
  }

  /**
   * Like `KvService.execute`. Each transaction of a lease rewrites the list of its members, which can be long.
   * Its puts therefore queue, and those that have waited together share a transaction.
   */
  execute(put: LeasedPut, context: RequestContext, done: Done): void {
    const { clock, shardOf } = this.#options;
    // Each shard has its own queue, so that an unavailable shard does not delay puts to the others.
    const queueName = `${put.lease} ${shardOf(put.key)} ${context.noForward}`;
    const queue = this.#queues.get(queueName) ?? new Set();
    const turn = new Deadline(clock, TURN_SHARE * context.timeoutMs, context.isCancelled);
    const timer = turn.onExpiry(() => queue.delete(queued) && done({ kind: 'failed', error: NO_TURN }));
    const queued = { put, context, done, timer, deadlineMs: clock.monotonicMs() + context.timeoutMs };
    queue.add(queued);
    if (this.#queues.has(queueName)) return;
    this.#queues.set(queueName, queue);
    // Starts after the caller has returned, so that the puts of a batch are all in the queue.
    queueMicrotask(() => void this.#drain(queueName, queue));
  }

  async #drain(queueName: string, queue: Set<QueuedPut>): Promise<void> {
    while (queue.size > 0) await this.#runRound(queue).catch(this.#options.failed);
    this.#queues.delete(queueName);
  }

  /** Puts with idempotency keys need a transaction each. Those run at once and share a commit. */
  async #runRound(queue: Set<QueuedPut>): Promise<void> {
    const keyed = takeKeyedPuts(queue);
    if (keyed.length <= 1) return this.#putAll(keyed.length === 0 ? takePuts(queue) : keyed);
    const outcomes = await Promise.all(
      keyed.map(async (queued) => {
        const outcome = await this.#attempt([queued], false);
        if (!isFull(outcome)) complete([queued], outcome);
        return outcome;
      }),
    );
    // Pruning a full lease fails if keys are attached meanwhile, so these take turns.
    for (const [i, queued] of keyed.entries()) if (isFull(outcomes[i]!)) await this.#putAll([queued]);
  }

  #attempt(puts: readonly QueuedPut[], mayPrune: boolean): Promise<TxnOutcome> {
    const { clock, failed } = this.#options;
    const { put: first, context } = puts[0]!;
    const timeoutMs = Math.min(...puts.map(({ deadlineMs }) => deadlineMs)) - clock.monotonicMs();
    const observe = (position: string): void => {
      for (const each of puts) each.context.session?.observe(position);
    };
    const calls = new StoreCalls(this.#options, {
      ...context,
      timeoutMs: Math.max(1, Math.floor(timeoutMs)),
      session: observingSession(observe),
      isCancelled: () => puts.every((each) => each.context.isCancelled?.()),
    });
    const success = puts.map(({ put }) => ({ ...put, idempotency: null }));
    const txn = { compare: [], success, failure: [], idempotency: first.idempotency };
    return this.#transact(calls, txn, mayPrune).catch((error: unknown): TxnOutcome => {
      failed(error);
      return { kind: 'failed', error: { code: 'internal', detail: 'the write failed; see the log of this node' } };
    });
  }

  async #putAll(puts: readonly QueuedPut[], mayPrune = true): Promise<void> {
    const outcome = await this.#attempt(puts, mayPrune);
    const hasRefusedPut = outcome.kind === 'failed' && isOfSomeWrites(outcome.error);
    if ((isFull(outcome) || hasRefusedPut) && puts.length > 1) {
      // Some of the keys may still fit, and a put that is refused must not fail the others. A full lease has been pruned.
      const half = puts.length >> 1;
      await this.#putAll(puts.slice(0, half), mayPrune && hasRefusedPut);
      return this.#putAll(puts.slice(half), mayPrune && hasRefusedPut);
    }
    complete(puts, outcome);
  }
}

function complete(puts: readonly QueuedPut[], outcome: TxnOutcome): void {
  for (const [i, { done }] of puts.entries()) done(outcome.kind === 'failed' ? outcome : outcome.results[i]!);
}

/** Removes the first puts that have idempotency keys. It stops at a repeated key, whose writes must stay in order. */
function takeKeyedPuts(queue: Set<QueuedPut>): QueuedPut[] {
  const puts = new Map<string, QueuedPut>();
  let bytes = 0;
  for (const { put } of queue) {
    bytes += put.value.length;
    if (
      put.idempotency === null ||
      puts.has(lockName(put.key)) ||
      puts.size === MAX_CONCURRENT_TXNS ||
      bytes > BYTES_PER_TXN
    )
      break;
    puts.set(lockName(put.key), takePuts(queue)[0]!);
  }
  return [...puts.values()];
}

/**
 * Removes the first puts that can share a transaction. One with an idempotency key runs alone, because a transaction
 * records only one such key.
 */
function takePuts(queue: Set<QueuedPut>): QueuedPut[] {
  const puts = new Map<string, QueuedPut>();
  let bytes = 0;
  for (const queued of queue) {
    const { key, value, idempotency } = queued.put;
    const name = lockName(key);
    bytes += value.length;
    if (puts.size > 0 && (idempotency !== null || puts.has(name) || bytes > BYTES_PER_TXN)) break;
    puts.set(name, queued);
    queue.delete(queued);
    queued.timer.cancel();
    if (idempotency !== null || puts.size === MAX_NARROW_TXN_KEYS) break;
  }
  return [...puts.values()];
}
