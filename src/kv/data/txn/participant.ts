/** Proposes transaction commands on the shards that this node leads, in the order that their lock queues grant. */
import type { Replica } from '../../../raft/index.js';
import type { KeyWriteWaiter, LocalExecutor, Rejection } from '../../cluster/replica/local-executor.js';
import type { LockQueues, LockRequest } from '../../cluster/replica/lock-queue.js';
import { kvMachineOf } from '../../cluster/replica/state-access.js';
import {
  encodeCommand,
  type KvCommand,
  type KvResult,
  keysOf,
  LOCKED,
  type TxnPart,
} from '../../storage/store/index.js';

/** A shard takes no new locks while its unfinished transactions, which every replica holds in memory, exceed this. */
const MAX_UNFINISHED_BYTES = 32 * 1024 * 1024;

export type Command<Kind extends KvCommand['kind']> = Extract<KvCommand, { kind: Kind }>;

/** The result of a proposal. `rejected` is certainly not applied. */
export type Proposed =
  | KvResult
  | { readonly kind: 'rejected'; readonly reason: Rejection }
  | { readonly kind: 'unknown' };

/** What a proposal takes from the request that it serves. */
type Origin = Pick<KeyWriteWaiter, 'span' | 'deadlineMs'>;

/** Work that must precede the evaluation of a part. Returns null if there is none. */
export type BeforePart = (replica: Replica, part: TxnPart) => Promise<void> | null;

export class Participant {
  readonly #executor: LocalExecutor;
  readonly #queues: LockQueues;
  readonly #beforePart: BeforePart;

  constructor(executor: LocalExecutor, queues: LockQueues, beforePart: BeforePart) {
    this.#executor = executor;
    this.#queues = queues;
    this.#beforePart = beforePart;
  }

  /** Proposes a command once its keys are unlocked. Returns `LOCKED` after a timeout, or at once without `mayWait`. */
  async acquire(
    replica: Replica,
    command: Command<'txn' | 'txn_begin' | 'txn_prepare'>,
    mayWait: boolean,
    origin: Origin = {},
  ): Promise<Proposed> {
    const before = this.#beforePart(replica, command.part);
    if (before !== null) await before;
    if (!replica.isLeader) return { kind: 'rejected', reason: 'not_leader' };
    const { txns } = kvMachineOf(replica);
    // The coordinator repeats a prepare whose response was lost. In the queue, the repeat would wait for the locks that
    // the first one took, so it bypasses the queue and gets the same vote.
    if ('id' in command && txns.prepared(command.id) !== undefined) return this.#propose(replica, command, origin);
    const takesLocks = command.kind !== 'txn';
    if (takesLocks && txns.bytes > MAX_UNFINISHED_BYTES) return { kind: 'rejected', reason: 'overloaded' };
    const queue = this.#queues.of(replica);
    const keys = keysOf(command.part);
    const propose = async (request: LockRequest): Promise<Proposed> => {
      const result = await this.#propose(replica, command, origin);
      queue.settled(request);
      if (result.kind !== 'blocked' && result.kind !== 'rejected') this.#executor.recordKeys(keys);
      return result;
    };
    return new Promise((resolve) => {
      const { startedMs, success, failure } = command.part;
      const request: LockRequest = {
        keys,
        startedMs,
        takesLocks,
        readsValues: [...success, ...failure].some(({ kind }) => kind === 'get'),
        proceed: () => resolve(propose(request)),
        giveUp: () => resolve(LOCKED),
      };
      const delayMs = Math.max(0, ...keys.map(({ slot }) => queue.brake.delayOf(slot)));
      if (delayMs === 0) queue.enter(request, mayWait);
      else queue.brake.delay(delayMs, (isFresh) => (isFresh ? queue.enter(request, mayWait) : request.giveUp()));
    });
  }

  /** Proposes a command that unlocks the keys of its transaction. */
  release(
    replica: Replica,
    command: Command<'txn_decide' | 'txn_resolve' | 'txn_finish'>,
    origin: Origin = {},
  ): Promise<Proposed> {
    const prepared = kvMachineOf(replica).txns.prepared(command.id);
    return this.#queues.of(replica).release(prepared, this.#propose(replica, command, origin));
  }

  #propose(replica: Replica, command: KvCommand, { span, deadlineMs }: Origin): Promise<Proposed> {
    return new Promise((resolve) => {
      this.#executor.propose(replica, encodeCommand(command, 0), 'owned', {
        span,
        deadlineMs,
        applied: resolve,
        rejected: (reason) => resolve({ kind: 'rejected', reason }),
        unknown: () => resolve({ kind: 'unknown' }),
      });
    });
  }
}
