/**
 * Runs a transaction on the leader of its anchor key: as one log entry if that shard serves all keys, and otherwise by
 * two-phase commit. The router that sent it retries a result of `blocked`. See docs/design/transactions.md.
 */
import type { GroupId, Replica, ReplicaHost } from '../../../raft/index.js';
import { LEVEL_3 } from '../../../shardctrl/index.js';
import { inSpan, type Span } from '../../api/telemetry/tracing.js';
import type { TxnCoordinator } from '../../cluster/replica/local-executor.js';
import type { KeyWriteWaiter } from '../../cluster/replica/proposer.js';
import { kvMachineOf, readState } from '../../cluster/replica/state-access.js';
import type { KeyMatcher } from '../../cluster/replica/write-barriers.js';
import { isRefutable, LOCKED, type ShardPart, type TxnId, type TxnPart, txnName } from '../../storage/store/index.js';
import { type CommitPlan, planCommit } from './commit-plan.js';
import { CommitQueues, mayShare } from './commit-queues.js';
import { BusyKeys, SlowShards } from './obstacles.js';
import { LEADERSHIP_LOST, MAX_UNFINISHED_BYTES, type Proposed, seemsRefuted } from './participant.js';
import { type Member, type MemberResult, SharedCommit, type SharedCommitServices } from './shared-commit.js';
import { type Locking, SoloCommit } from './solo-commit.js';
import { Transaction } from './transaction.js';

/** Limit on the transactions across shards that this node coordinates at once. */
const MAX_RUNNING = 4_096;
/** A transaction that has waited this long for a stuck key returns to its router, which notices cancellations and outages. */
const MAX_RETRY_MS = 1_500;
/** A full lock queue declines at once. After this many attempts, the router takes over and retries with a delay. */
const MAX_ATTEMPTS = 16;
const OVERLOADED: Proposed = { kind: 'rejected', reason: 'overloaded' };

export interface CoordinatorOptions extends Omit<SharedCommitServices, 'busyKeys' | 'slowShards'> {
  readonly host: ReplicaHost;
  readonly failed: (error: unknown) => void;
  readonly busyMs: () => number;
  /** Returns the cluster time. */
  readonly nowMs: () => number;
}

const NO_ATTEMPTS = {
  committed: 0,
  locked: 0,
  slot_moving: 0,
  unreachable: 0,
  overloaded: 0,
  disk_full: 0,
  clock_unsynced: 0,
  deferred: 0,
  rejected: 0,
  unknown: 0,
};

function outcomeOf(result: MemberResult): keyof typeof NO_ATTEMPTS {
  if (result.kind === 'blocked') return result.cause;
  if (result.kind === 'deferred' || result.kind === 'too_large') return 'deferred';
  return result.kind === 'committed' || result.kind === 'unknown' ? result.kind : 'rejected';
}

export class Coordinator implements TxnCoordinator {
  /** Counts attempts by mode and outcome. */
  readonly attempts = { single: { ...NO_ATTEMPTS }, parallel: { ...NO_ATTEMPTS }, ordered: { ...NO_ATTEMPTS } };
  /** Counts the shared commits, and their members. */
  readonly shared = { commits: 0, members: 0 };
  readonly #options: CoordinatorOptions & SharedCommitServices;
  readonly #busyKeys: BusyKeys;
  readonly #queues: CommitQueues;
  readonly #running = new Set<string>();
  /** The transactions across shards, from their arrival to their result. */
  readonly #results = new Map<Transaction, Promise<Proposed>>();

  constructor(options: CoordinatorOptions) {
    const { clock } = options;
    this.#busyKeys = new BusyKeys(clock);
    this.#options = {
      ...options,
      busyKeys: this.#busyKeys,
      slowShards: new SlowShards(clock),
    };
    this.#queues = new CommitQueues(clock, options.busyMs, (plan, members) => this.#runShared(plan, members));
  }

  /** True while this node coordinates the attempt. Recovery aborts a pending record for which this is false. */
  isRunning(id: TxnId): boolean {
    return this.#running.has(txnName(id));
  }

  /** Resolves once the transactions across shards that are now running on matching keys have their results. */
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
    const onError = (error: unknown): void => {
      failed(error);
      waiter.unknown();
    };
    const run = (span: Span | undefined) =>
      new Promise<Proposed>((resolve, reject) => {
        this.#run(new Transaction(clock, { home, txn, span, deadlineMs: waiter.deadlineMs }, resolve)).then(
          resolve,
          reject,
        );
      });
    inSpan(waiter.span?.child('txn'), run).then(respond, onError).catch(failed);
  }

  async #run(transaction: Transaction): Promise<Proposed> {
    const { maps, participant } = this.#options;
    const { home, txn, keys } = transaction;
    const isLocal = keys.every(({ slot }) => transaction.ownerOf(slot, maps) === home.group);
    const runAtHome = async (isRefuted: boolean): Promise<Proposed> => {
      const result = await participant.acquire(
        home,
        { kind: 'txn', part: txn, shard: home.group },
        true,
        transaction,
        isRefuted,
      );
      this.attempts.single[outcomeOf(result)]++;
      return result;
    };
    const mayWait = !isLocal || kvMachineOf(home).txns.locks.size > 0;
    let result = mayWait && maps.level >= LEVEL_3 && seemsRefuted(home, txn) ? await runAtHome(true) : LOCKED;
    if (result.kind !== 'blocked') return result;
    result = await (isLocal ? runAtHome(false) : this.#runAcrossShards(transaction));
    if (result.kind === 'blocked' && result.slot !== undefined) maps.dropHint(result.slot, result.shard ?? home.group);
    return result;
  }

  async #runAcrossShards(transaction: Transaction): Promise<Proposed> {
    const { txn } = transaction;
    if (this.#results.size >= MAX_RUNNING) return OVERLOADED;
    const running =
      this.#options.maps.level >= LEVEL_3 && mayShare(txn) ? this.#share(transaction) : this.#runSolo(transaction);
    this.#results.set(transaction, running);
    try {
      return await running;
    } finally {
      this.#results.delete(transaction);
      transaction.stopWaiting();
    }
  }

  async #share(transaction: Transaction): Promise<Proposed> {
    const { clock, host, nowMs } = this.#options;
    const { home, txn, keys, deadlineMs = Number.POSITIVE_INFINITY } = transaction;
    const startedMs = clock.monotonicMs();
    if (startedMs >= deadlineMs) return { kind: 'rejected', reason: 'late' };
    // The retry of a committed transaction gets its result even if its other shards are now unavailable or full.
    const recorded =
      txn.idempotency && (await readState(host, home, (machine) => machine.recordedResult(txn, keys[0]!, nowMs())));
    if (recorded) return recorded;
    const asked = new Set([home.group]);
    for (let attempt = 1; ; attempt++) {
      const refuter = this.#findRefuter(transaction, asked);
      if (refuter !== undefined) asked.add(refuter);
      transaction.startWaiting();
      const result = await this.#join(transaction, refuter);
      if (transaction.hasGivenUp) return transaction.obstacle;
      if (result.kind === 'too_large') return this.#runSolo(transaction);
      if (result.kind === 'deferred') continue;
      if (result.kind !== 'blocked' || result.cause !== 'locked') return result;
      if (attempt >= MAX_ATTEMPTS || (result.isStuck && clock.monotonicMs() - startedMs >= MAX_RETRY_MS)) return result;
    }
  }

  /**
   * For a transaction that would have to wait, returns a shard that may refute it instead. A local replica predicts that.
   * Without one, the extra round trip is only worthwhile if the wait would be long.
   */
  #findRefuter(transaction: Transaction, asked: ReadonlySet<GroupId>): GroupId | undefined {
    const { txn, keys } = transaction;
    const states = isRefutable(txn) ? keys.flatMap(({ name }) => this.#busyKeys.stateOf(name) ?? []) : [];
    if (states.length === 0) return undefined;
    return transaction.split(this.#options.maps).find(({ shard, part }) => {
      if (asked.has(shard) || part.compare.length === 0) return false;
      const replica = this.#options.host.get(shard);
      return replica === undefined ? states.includes('stuck') : seemsRefuted(replica, txn);
    })?.shard;
  }

  /** Makes one attempt, in a commit that the transaction shares with the others that have the same plan. */
  async #join(transaction: Transaction, refuter: GroupId | undefined): Promise<MemberResult> {
    const { maps, remote, slowShards, nowMs } = this.#options;
    const { home, txn, keys } = transaction;
    const { plan, contendedKeys } = planCommit({
      home: home.group,
      keys: keys.map(({ name, slot }) => ({
        name,
        shard: transaction.ownerOf(slot, maps),
        state: this.#busyKeys.stateOf(name),
      })),
      refuter,
      budgetMs: nowMs() - txn.startedMs + transaction.remainingMs,
      slowAfterMs: slowShards.timeoutMs,
      isSlow: (shard) => slowShards.has(shard) || remote.isSuspect(shard),
    });
    const { contended, awaited } = plan;
    transaction.obstacle = {
      kind: 'blocked',
      cause: contended.length > 0 ? 'locked' : 'unreachable',
      shard: contended[0] ?? awaited[0] ?? home.group,
    };
    const result = await new Promise<MemberResult>((settle) => {
      const mustWait = this.#queues.add(plan, { transaction, refuter, settle });
      if (mustWait) for (const { name } of contendedKeys) this.#busyKeys.renew(name);
    });
    this.attempts[contended.length > 0 ? 'ordered' : 'parallel'][
      outcomeOf(transaction.hasGivenUp ? transaction.obstacle : result)
    ]++;
    return result;
  }

  async #runShared(plan: CommitPlan, members: readonly Member[]): Promise<void> {
    const { home } = members[0]!.transaction;
    const settleAll = (result: Proposed): void => {
      for (const { settle } of members) settle(result);
    };
    // A ready leader has applied an entry of its own term. No other process can use that index for an id.
    if (!home.isReadyLeader) return settleAll(LEADERSHIP_LOST);
    if (kvMachineOf(home).txns.bytes > MAX_UNFINISHED_BYTES) return settleAll(OVERLOADED);
    const id = { home: home.group, index: home.applied, serial: this.shared.commits++ % 2 ** 32 };
    this.shared.members += members.length;
    this.#running.add(txnName(id));
    try {
      await new SharedCommit(this.#options, home, id, plan, members).run();
    } catch (error) {
      this.#options.failed(error);
      settleAll({ kind: 'unknown' });
    }
    this.#running.delete(txnName(id));
  }

  async #runSolo(transaction: Transaction): Promise<Proposed> {
    const { maps, remote } = this.#options;
    const parts = transaction.split(maps);
    const shard = await remote.findUnreachable(parts.map((part) => part.shard).filter((id) => remote.isSuspect(id)));
    if (shard !== null) return { kind: 'blocked', cause: 'unreachable', shard };
    const result = await this.#attempt(transaction, parts, 'parallel');
    if (result.kind !== 'blocked' || result.cause !== 'locked') return result;
    transaction.obstacle = result;
    transaction.startWaiting();
    return this.#attempt(transaction, parts, 'ordered');
  }

  async #attempt(transaction: Transaction, parts: readonly ShardPart[], locking: Locking): Promise<Proposed> {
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
