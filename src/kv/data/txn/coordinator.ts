/**
 * Runs a transaction on the leader of its *home*, the shard that serves its *anchor* (see `keysOf`). There are
 * three ways to commit:
 *
 * - If the home serves all keys and ranges, and the ranges are short, the transaction is one log entry.
 * - Otherwise it normally joins other transactions in a two-phase commit (`SharedCommit`).
 * - A transaction that is too large for that, or has ranges, gets a two-phase commit of its own (`SoloCommit`).
 *
 * A result of `blocked` means that nothing was applied. The router that sent the transaction then retries it until the
 * request's deadline. See docs/design/transactions.md.
 */
import type { GroupId, Replica } from '../../../raft/index.ts';
import type { KeyMatcher } from '../../cluster/executor/held-writes.ts';
import type { TxnCoordinator } from '../../cluster/executor/local-executor.ts';
import type { KeyWriteWaiter } from '../../cluster/executor/proposer.ts';
import { kvMachineOf, readState } from '../../cluster/replica/state-access.ts';
import {
  BLOCKED_CAUSES,
  hasSmallRanges,
  isRefutable,
  LOCKED,
  type ShardPart,
  type TxnId,
  type TxnPart,
  txnName,
} from '../../storage/store/index.ts';
import { type CommitPlan, planCommit } from './commit-plan.ts';
import { runByPlan } from './commit-policy.ts';
import { CommitQueues, mayShare } from './commit-queues.ts';
import { LEADERSHIP_LOST, MAX_UNFINISHED_BYTES, type Proposed, seemsRefuted } from './participant.ts';
import { type Member, type MemberResult, SharedCommit } from './shared-commit.ts';
import { type Locking, SoloCommit } from './solo-commit.ts';
import { type CommitServices, Transaction } from './transaction.ts';

/** Limit on the transactions across shards that this node coordinates at once. */
const MAX_RUNNING = 4_096;
/**
 * A transaction that has waited this long for a stuck key (see `KeyState`) is no longer retried here, but returns to
 * its router. Only the router notices that the client has cancelled, or that the lock belongs to a lost shard.
 */
const MAX_RETRY_MS = 1_500;
/**
 * A full lock queue declines a transaction at once, so retries here could become a busy loop. After this many attempts,
 * the transaction returns to its router, which retries with a delay.
 */
const MAX_ATTEMPTS = 16;
const OVERLOADED: Proposed = { kind: 'rejected', reason: 'overloaded' };

const OUTCOMES = ['committed', ...BLOCKED_CAUSES, 'deferred', 'rejected', 'unknown'] as const;
type Outcome = (typeof OUTCOMES)[number];

const zeroCounts = () => Object.fromEntries(OUTCOMES.map((outcome) => [outcome, 0])) as Record<Outcome, number>;

function outcomeOf(result: MemberResult): Outcome {
  if (result.kind === 'blocked') return result.cause;
  if (result.kind === 'deferred' || result.kind === 'too_large') return 'deferred';
  return result.kind === 'committed' || result.kind === 'unknown' ? result.kind : 'rejected';
}

export class Coordinator implements TxnCoordinator {
  /**
   * Counts attempts by mode and outcome. `single` is one log entry. Across shards, `ordered` waits for locks, and
   * `parallel` does not.
   */
  readonly attempts = { single: zeroCounts(), parallel: zeroCounts(), ordered: zeroCounts() };
  /** Counts the shared commits, and the transactions in them. */
  readonly shared = { commits: 0, members: 0 };
  readonly #options: CommitServices;
  readonly #queues: CommitQueues;
  /** The `txnName` of each two-phase commit that this node is coordinating. */
  readonly #running = new Set<string>();
  /** The transactions across shards, from their arrival to their result. */
  readonly #results = new Map<Transaction, Promise<Proposed>>();

  constructor(options: CommitServices) {
    this.#options = options;
    this.#queues = new CommitQueues(options.clock, options.busyMs, (plan, members) => this.#runShared(plan, members));
  }

  /** True while this node coordinates the attempt. Recovery must not abort the attempt during that time. */
  isRunning(id: TxnId): boolean {
    return this.#running.has(txnName(id));
  }

  /**
   * Resolves once the transactions across shards that are now running on matching keys have their results. A snapshot
   * read that keeps conflicting with transactions delays new ones, and then waits here for the running ones.
   */
  ended(matches: KeyMatcher): Promise<unknown> {
    const matching = [...this.#results].filter(([{ keys }]) => keys.some(({ name }) => matches(name)));
    return Promise.allSettled(matching.map(([, result]) => result));
  }

  /** Completes the waiter exactly once. `home` must be a ready leader that serves the anchor. */
  execute(home: Replica, txn: TxnPart, waiter: KeyWriteWaiter): void {
    const { clock, failed } = this.#options;
    const respond = (result: Proposed): void => {
      if (result.kind === 'unknown') waiter.unknown();
      else if (result.kind === 'rejected') waiter.rejected(result.reason);
      else waiter.applied(result);
    };
    // The first result counts: either the transaction gives up at its deadline, or `#run` ends.
    const span = waiter.span?.child('txn');
    const { promise, resolve } = Promise.withResolvers<Proposed>();
    span?.endWith(promise);
    promise.then(respond).catch(failed);
    const transaction = new Transaction(clock, { home, txn, span, deadlineMs: waiter.deadlineMs }, resolve);
    this.#run(transaction).then(resolve, (error) => resolve(this.#failed(error)));
  }

  #failed(error: unknown): Proposed {
    this.#options.failed(error);
    return { kind: 'unknown' };
  }

  /** Chooses between one log entry on the home and a two-phase commit. */
  async #run(transaction: Transaction): Promise<Proposed> {
    const { maps, participant } = this.#options;
    const { home, txn } = transaction;
    const isLocal = transaction.isLocal(maps) && hasSmallRanges(txn);
    const runAtHome = async (isRefuted: boolean): Promise<Proposed> => {
      const command = { kind: 'txn', part: txn, shard: home.group } as const;
      const result = await participant.acquire(home, command, true, transaction, isRefuted);
      this.attempts.single[outcomeOf(result)]++;
      return result;
    };
    // If the home is likely to find a comparison false, it may be able to answer alone and without waiting for locks
    // (see `seemsRefuted`). Try that first if the transaction would otherwise have to wait. If the home cannot answer
    // after all, the result is `blocked`, and the transaction takes the usual path.
    const mayWait = !isLocal || kvMachineOf(home).txns.locks.size > 0;
    let result = mayWait && seemsRefuted(home, txn) ? await runAtHome(true) : LOCKED;
    if (result.kind === 'blocked') result = await (isLocal ? runAtHome(false) : this.#runAcrossShards(transaction));
    if (result.kind === 'too_large') result = await this.#runAcrossShards(transaction);
    // `slot` is set if a shard did not serve that slot. The map cache may have named the shard because of a *hint*, an
    // early report that the slot has migrated. Drop the hint, or the retry would go to the same shard again.
    if (result.kind === 'blocked' && result.slot !== undefined) maps.dropHint(result.slot, result.shard ?? home.group);
    return result;
  }

  async #runAcrossShards(transaction: Transaction): Promise<Proposed> {
    if (this.#results.size >= MAX_RUNNING) return OVERLOADED;
    const running = mayShare(transaction.txn) ? this.#runAsMember(transaction) : this.#runSolo(transaction);
    this.#results.set(transaction, running);
    try {
      return await running;
    } finally {
      this.#results.delete(transaction);
      transaction.stopWaiting();
    }
  }

  /** Joins one shared commit after another, until the transaction has a result or should return to its router. */
  async #runAsMember(transaction: Transaction): Promise<Proposed> {
    const { clock, host, clusterClock } = this.#options;
    const { home, txn, keys, deadlineMs = Number.POSITIVE_INFINITY } = transaction;
    const startedMs = clock.monotonicMs();
    if (startedMs >= deadlineMs) return { kind: 'rejected', reason: 'late' };
    // This request may be the retry of a transaction that has committed. The home has recorded that result under the
    // idempotency key, so look there first: the other shards may have become unavailable or full since.
    const recorded =
      txn.idempotency &&
      (await readState(host, home, (machine) => machine.recordedResult(txn, keys[0]!, clusterClock.nowMs())));
    if (recorded) return recorded;
    // Each shard gets one chance to refute the transaction. The home has had its chance in `#run`.
    const asked = new Set([home.group]);
    for (let attempt = 1; ; attempt++) {
      const refuter = this.#findRefuter(transaction, asked);
      if (refuter !== undefined) asked.add(refuter);
      transaction.startWaiting();
      const result = await this.#attemptShared(transaction, refuter);
      if (transaction.hasGivenUp) return transaction.obstacle;
      if (result.kind === 'too_large') return this.#runSolo(transaction);
      if (result.kind === 'deferred') continue;
      if (result.kind !== 'blocked' || result.cause !== 'locked') return result;
      if (attempt >= MAX_ATTEMPTS || (result.isStuck && clock.monotonicMs() - startedMs >= MAX_RETRY_MS)) return result;
    }
  }

  /**
   * Returns a shard that is likely to *refute* the transaction: to find a comparison false, and to answer without
   * locks. Asking that shard first costs a round trip, so it is done only if the transaction would have to wait for a
   * key.
   *
   * If this node has a replica of the shard, that replica predicts the answer. Without a replica, the shard is asked
   * only if a key is stuck, because the wait would then be long.
   */
  #findRefuter(transaction: Transaction, asked: ReadonlySet<GroupId>): GroupId | undefined {
    const { txn, keys } = transaction;
    const states = isRefutable(txn) ? keys.flatMap(({ name }) => this.#options.busyKeys.stateOf(name) ?? []) : [];
    if (states.length === 0) return undefined;
    return transaction.split(this.#options.maps).find(({ shard, part }) => {
      if (asked.has(shard) || part.compare.length === 0) return false;
      const replica = this.#options.host.get(shard);
      return replica === undefined ? states.includes('stuck') : seemsRefuted(replica, txn);
    })?.shard;
  }

  /** Makes one attempt, in a commit that the transaction shares with other transactions that have the same plan. */
  async #attemptShared(transaction: Transaction, refuter: GroupId | undefined): Promise<MemberResult> {
    const { maps, outages, busyKeys, slowShards, clusterClock } = this.#options;
    const { home, txn, keys } = transaction;
    const ownerOf = (slot: number): GroupId => transaction.ownerOf(slot, maps);
    const { plan, contendedKeys } = planCommit({
      home: home.group,
      keys: keys.map(({ name, slot }) => ({ name, shard: ownerOf(slot), state: busyKeys.stateOf(name) })),
      refuter,
      budgetMs: clusterClock.nowMs() - txn.startedMs + transaction.remainingMs,
      slowAfterMs: slowShards.timeoutMs,
      isSlow: (shard) => slowShards.has(shard) || outages.isSuspect(shard),
    });
    const { contended, awaited } = plan;
    const cause = contended.length > 0 ? 'locked' : 'unreachable';
    transaction.obstacle = { kind: 'blocked', cause, shard: contended[0] ?? awaited[0] ?? home.group };
    const result = await new Promise<MemberResult>((settle) => {
      const mustWait = this.#queues.add(plan, { transaction, refuter, settle });
      // A queue has formed, so the keys are still busy, although queued transactions cause no conflicts that show it.
      if (mustWait) for (const { name } of contendedKeys) busyKeys.renew(name);
    });
    const counts = this.attempts[contended.length > 0 ? 'ordered' : 'parallel'];
    counts[outcomeOf(transaction.hasGivenUp ? transaction.obstacle : result)]++;
    return result;
  }

  /** Gives a shared commit its id, and runs it. Called by `CommitQueues`. */
  async #runShared(plan: CommitPlan, members: readonly Member[]): Promise<void> {
    const { home } = members[0]!.transaction;
    const settleAll = (result: Proposed): void => {
      for (const { settle } of members) settle(result);
    };
    // The id must be unique across leaders and restarts. A ready leader has applied an entry of its own term, so no
    // other leader can use its applied index for an id. The serial number distinguishes this leader's commits.
    if (!home.isReadyLeader) return settleAll(LEADERSHIP_LOST);
    if (kvMachineOf(home).txns.bytes > MAX_UNFINISHED_BYTES) return settleAll(OVERLOADED);
    const id = { home: home.group, index: home.applied, serial: this.shared.commits++ % 2 ** 32 };
    this.shared.members += members.length;
    this.#running.add(txnName(id));
    try {
      await runByPlan(this.#options, new SharedCommit(this.#options, home, id, members), plan);
    } catch (error) {
      settleAll(this.#failed(error));
    }
    this.#running.delete(txnName(id));
  }

  /**
   * Commits the transaction alone. The first attempt locks all shards at once, which is fastest without contention.
   * After a lock conflict, a second attempt waits for the locks on one shard after another.
   */
  async #runSolo(transaction: Transaction): Promise<Proposed> {
    const { maps, outages, remote } = this.#options;
    const parts = transaction.split(maps);
    const shard = await remote.findUnreachable(parts.map((part) => part.shard).filter((id) => outages.isSuspect(id)));
    if (shard !== null) return { kind: 'blocked', cause: 'unreachable', shard };
    const result = await this.#attemptSolo(transaction, parts, 'parallel');
    if (result.kind !== 'blocked' || result.cause !== 'locked') return result;
    transaction.obstacle = result;
    transaction.startWaiting();
    return this.#attemptSolo(transaction, parts, 'ordered');
  }

  async #attemptSolo(transaction: Transaction, parts: readonly ShardPart[], locking: Locking): Promise<Proposed> {
    const commit = new SoloCommit(this.#options, transaction, parts, locking);
    let result = await commit.begin();
    if (result.kind === 'begun') {
      const name = txnName(result.id);
      this.#running.add(name);
      result = await commit.complete(result.id).finally(() => this.#running.delete(name));
    }
    this.attempts[locking][outcomeOf(result)]++;
    return result;
  }
}
