/** Runs the writes that name a lease. Each becomes a transaction that also adds its key to the lease's members. */
import { asBuffer } from '../../../raft/byte-reader.js';
import { membersKey } from '../../api/format/lease-codec.js';
import type {
  ApiError,
  KvOutcome,
  KvRequest,
  KvService,
  KvWrite,
  LeaseMember,
  RequestContext,
  TxnOp,
  TxnOutcome,
  TxnRequest,
} from '../../api/index.js';
import { withTimeout } from '../../cluster/rpc/waiting.js';
import { prune } from './members.js';
import { StoreCalls, type StoreOptions, UNCONDITIONAL } from './store-calls.js';

/** The share of its timeout for which a put waits for its turn. The rest is for its transaction. */
const TURN_SHARE = 3 / 4;
const NO_TURN: ApiError = {
  code: 'overloaded',
  detail: 'too many writes are waiting to attach keys to this lease; attach many keys with one transaction',
};

export type LeasedPut = KvWrite & { readonly kind: 'put'; readonly lease: string };
type Done = (outcome: KvOutcome) => void;

export const isLeasedPut = (request: KvRequest): request is LeasedPut =>
  request.kind === 'put' && request.lease !== undefined;

function membersByLease(ops: readonly TxnOp[]): Map<string, LeaseMember[]> {
  const byLease = new Map<string, LeaseMember[]>();
  for (const op of ops) {
    if ((op.kind !== 'put' && op.kind !== 'acquire') || op.lease === undefined) continue;
    const members = byLease.get(op.lease) ?? [];
    byLease.set(op.lease, members);
    members.push({ key: asBuffer(op.key), isLock: op.kind === 'acquire' });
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
  readonly shardOf: KvService['shardOf'];
  readonly failed: (error: unknown) => void;
}

export class LeasedWrites {
  readonly #options: LeasedWritesOptions;
  /** Resolves once the puts that have been queued for a lease and shard have ended. */
  readonly #turns = new Map<string, Promise<unknown>>();

  constructor(options: LeasedWritesOptions) {
    this.#options = options;
  }

  /** Like `KvService.transact`. */
  transact(txn: TxnRequest, context: RequestContext): Promise<TxnOutcome> {
    const hasLease = (op: TxnOp): boolean => 'lease' in op && op.lease !== undefined;
    return txn.success.some(hasLease) || txn.failure.some(hasLease)
      ? this.#transact(new StoreCalls(this.#options, context), txn)
      : this.#options.kv.transact(txn, context);
  }

  async #transact(calls: StoreCalls, txn: TxnRequest): Promise<TxnOutcome> {
    const full = { ...txn, success: withAttachments(txn.success), failure: withAttachments(txn.failure) };
    for (let hasRoom = true; ; ) {
      const outcome = await calls.transact(full, { noForward: calls.context.noForward });
      if (outcome.kind === 'transacted') {
        const { length } = outcome.succeeded ? txn.success : txn.failure;
        return { ...outcome, results: outcome.results.slice(0, length) };
      }
      if (!isFull(outcome) || !hasRoom || calls.deadline.isExpired()) return outcome;
      const room = await this.#makeRoom(calls, txn);
      if (typeof room !== 'boolean') return { kind: 'failed', error: room };
      hasRoom = room;
    }
  }

  /** Returns false if one more refusal is final: a lease had nothing to prune, or could never hold the keys. */
  async #makeRoom(calls: StoreCalls, { success, failure }: TxnRequest): Promise<boolean | ApiError> {
    let hasRoom = true;
    for (const [lease, { length }] of [...membersByLease(success), ...membersByLease(failure)]) {
      const pruned = await prune(calls, lease, length);
      if (!pruned.ok) return pruned.error;
      hasRoom &&= pruned.value;
    }
    return hasRoom;
  }

  /** Like `KvService.execute`. */
  execute(put: LeasedPut, context: RequestContext, done: Done): void {
    this.#putAll([{ put, done }], context);
  }

  /**
   * Returns an `execute` for the puts of one batch. Those that start together share a transaction if they have the same
   * lease and shard. One with an idempotency key runs alone, because a transaction records only one such key.
   */
  forBatch(): LeasedWrites['execute'] {
    const groups = new Map<string, { put: LeasedPut; done: Done }[]>();
    return (put, context, done) => {
      if (put.idempotency !== null) return this.execute(put, context, done);
      const lane = this.#laneOf(put);
      if (groups.get(lane)?.push({ put, done })) return;
      groups.set(lane, [{ put, done }]);
      queueMicrotask(() => {
        this.#putAll(groups.get(lane)!, context);
        groups.delete(lane);
      });
    };
  }

  /** Includes the key's shard, so that one which is down holds up no others. */
  #laneOf({ key, lease }: LeasedPut): string {
    return `${lease} ${this.#options.shardOf(key)}`;
  }

  /** All transactions of a lease lock its members, so running them at once would only make them abort each other. */
  #putAll(puts: readonly { put: LeasedPut; done: Done }[], context: RequestContext): void {
    const { clock, failed } = this.#options;
    const calls = new StoreCalls(this.#options, context);
    const { put: first } = puts[0]!;
    const lane = this.#laneOf(first);
    const previous = this.#turns.get(lane);
    const run = async (): Promise<TxnOutcome> => {
      const isLate =
        previous && (await withTimeout(clock, previous, TURN_SHARE * context.timeoutMs, 'late')) === 'late';
      if (isLate || calls.deadline.isExpired()) return { kind: 'failed', error: NO_TURN };
      const success = puts.map(({ put }) => ({ ...put, idempotency: null }));
      return this.#transact(calls, { compare: [], success, failure: [], idempotency: first.idempotency });
    };
    const running = run()
      .catch((error: unknown): TxnOutcome => {
        failed(error);
        return { kind: 'failed', error: { code: 'internal', detail: 'the write failed; see the log of this node' } };
      })
      .then((outcome) => {
        for (const [i, { done }] of puts.entries()) done(outcome.kind === 'failed' ? outcome : outcome.results[i]!);
      })
      .catch(failed);
    const turn: Promise<unknown> = Promise.all([previous, running]).then(
      () => this.#turns.get(lane) === turn && this.#turns.delete(lane),
    );
    this.#turns.set(lane, turn);
  }
}
