/**
 * One attempt to commit one or more transactions of the same home, in two commits: `txn_lock` on the other shards, and
 * then `txn_commit` on the home. A member that meets an obstacle leaves, and the others continue. Only this object ever
 * proposes the attempt's decision, so it may abort the participants whenever that did not happen.
 */
import { type Clock, type GroupId, type Replica, readBarrier } from '../../../raft/index.js';
import { shardName } from '../../../shardctrl/index.js';
import type { TxnOp } from '../../api/data/keys.js';
import type { Span } from '../../api/telemetry/tracing.js';
import type { ShardMapCache } from '../../cluster/map/shard-map-cache.js';
import { withTimeout } from '../../cluster/rpc/waiting.js';
import {
  type Committed,
  conclude,
  DEFERRED,
  type Declined,
  emptyPart,
  isRefutable,
  lockName,
  NO_SHIFT,
  positionsOf,
  readNames,
  type ShardVote,
  type TxnId,
  type TxnPart,
  traitsOfAll,
  type Verdict,
} from '../../storage/store/index.js';
import type { CommitPlan } from './commit-plan.js';
import type { BusyKeys, SlowShards } from './obstacles.js';
import { type Command, LEADERSHIP_LOST, type Proposed } from './participant.js';
import type { CommitServices } from './solo-commit.js';
import type { Transaction } from './transaction.js';

/** Limits on the values in one vote and in all votes, which become part of the home's log entry. */
const MAX_VOTE_BYTES = 256 * 1024;
const MAX_VOTES_BYTES = 2 * 1024 * 1024;
const LEADER_CHECK_MS = 2_000;
const NO_VALUE = Buffer.alloc(0);

export type MemberResult = Proposed | Declined;

export interface Member {
  readonly transaction: Transaction;
  /** A shard that is expected to refute the transaction. No other shard is asked then. */
  readonly refuter: GroupId | undefined;
  /** Ends the transaction's part in the commit. Only the first call counts. */
  readonly settle: (result: MemberResult) => void;
}

export interface SharedCommitServices extends CommitServices {
  readonly clock: Clock;
  readonly maps: ShardMapCache;
  readonly busyKeys: BusyKeys;
  readonly slowShards: SlowShards;
}

interface Entry extends Member {
  readonly parts: ReadonlyMap<GroupId, TxnPart>;
  /** Set once it is known that the member will not be executed. */
  result?: MemberResult;
  /** Takes precedence over `result`: a refuted transaction needs none of its other shards. */
  refuted?: Committed;
  hasLeft?: boolean;
}

const isActive = ({ result, refuted, transaction }: Entry): boolean => !result && !refuted && !transaction.hasGivenUp;

/** True if another shared commit may succeed at once. */
const isRetriable = (result: MemberResult): boolean =>
  result.kind === 'deferred' || (result.kind === 'blocked' && result.cause === 'locked');

export class SharedCommit {
  readonly #services: SharedCommitServices;
  readonly #home: Replica;
  readonly #id: TxnId;
  readonly #term: number;
  readonly #plan: CommitPlan;
  readonly #entries: readonly Entry[];
  /** The shards of all members, except the home. */
  readonly #others: readonly GroupId[];
  readonly #votes: ShardVote[] = [];
  /** The other shards that may hold locks. */
  readonly #locked = new Set<GroupId>();
  /** The shards whose response is outstanding and still wanted. */
  readonly #pending = new Set<GroupId>();
  #unpin: (() => void) | null = null;

  /** @param home must be a ready leader */
  constructor(services: SharedCommitServices, home: Replica, id: TxnId, plan: CommitPlan, members: readonly Member[]) {
    this.#services = services;
    this.#home = home;
    this.#id = id;
    this.#term = home.term;
    this.#plan = plan;
    // All members are divided at one instant. `txn_commit` takes a key to be on the shard that has voted for it, which
    // would lose the write of a member that had assigned the key to another shard.
    this.#entries = members.map((member) => {
      const { txn } = member.transaction;
      const mark = (part: TxnPart): TxnPart =>
        isRefutable(part) && part.failure.length === txn.failure.length ? { ...part, hasWholeFailure: true } : part;
      return {
        ...member,
        parts: new Map(member.transaction.split(services.maps).map(({ shard, part }) => [shard, mark(part)])),
      };
    });
    this.#others = [...new Set(this.#entries.flatMap(({ parts }) => [...parts.keys()]))].filter(
      (shard) => shard !== id.home,
    );
  }

  /** Settles every member. */
  async run(): Promise<void> {
    const { clock, slowShards } = this.#services;
    const { home } = this.#id;
    // A leader takes an election timeout to notice that it has lost its majority. A decision that it proposes meanwhile
    // would keep keys of healthy shards locked until the home returns. So it confirms its majority while it takes the
    // locks, or first if that was slow last time. Safety does not depend on this.
    const startedMs = clock.monotonicMs();
    const isLeader = readBarrier(this.#home, clock, LEADER_CHECK_MS);
    void isLeader.then((isConfirmed) => isConfirmed && slowShards.recordCommit(clock.monotonicMs() - startedMs));
    try {
      if (!slowShards.has(home) || (await isLeader)) await this.#lockAll();
      if (!(await withTimeout(clock, isLeader, slowShards.timeoutMs, false))) {
        slowShards.add(home);
        for (const entry of this.#entries) this.#leave(entry, LEADERSHIP_LOST);
      }
      await this.#commit();
    } finally {
      this.#releaseHome();
    }
  }

  /**
   * Waits for locks only in ascending order of shard, and before taking any other lock, so waits form no cycle. The
   * remaining shards are locked in parallel.
   */
  async #lockAll(): Promise<void> {
    const { clock, remote, slowShards } = this.#services;
    const { contended, awaited } = this.#plan;
    const { home } = this.#id;
    for (const entry of this.#entries) this.#screen(entry);
    const probed = awaited.filter(
      (shard) => remote.isSuspect(shard) || (contended.length > 0 && slowShards.has(shard)),
    );
    for (const shard of probed) {
      const blocked = { kind: 'blocked', cause: 'unreachable', shard } as const;
      for (const { transaction } of this.#entries) transaction.obstacle = blocked;
      if ((await remote.findUnreachable([shard])) !== null) return this.#declineAll(shard, blocked);
    }
    for (const shard of contended) {
      await this.#lock(shard, true);
      this.#dismiss();
    }
    if (!contended.includes(home)) await this.#lock(home, false);
    this.#dismiss();
    const calls = new Map(
      this.#others.filter((shard) => !contended.includes(shard)).map((shard) => [shard, this.#lock(shard, false)]),
    );
    if (this.#pending.size === 0) return;
    const called = [...this.#pending];
    await withTimeout(clock, Promise.all(calls.values()), slowShards.timeoutMs, null);
    // A shard that is slow to respond must not delay the members that do not need it, nor the commits that wait for
    // this one's busy keys. Its members are deferred to a commit in which all members need it.
    const delaysOthers = (shard: GroupId): boolean =>
      contended.length > 0 ||
      this.#entries.some((entry) => entry.refuted || (isActive(entry) && !entry.parts.has(shard)));
    for (const shard of called) slowShards[this.#pending.has(shard) ? 'add' : 'delete'](shard);
    for (const shard of [...this.#pending].filter((each) => !awaited.includes(each) && delaysOthers(each))) {
      this.#pending.delete(shard);
      this.#declineAll(shard, DEFERRED);
    }
    this.#dismiss();
    await Promise.all([...this.#pending].map((shard) => calls.get(shard)));
  }

  /** Declines a member that the home would reject, such as for its deadline or for lack of disk space. */
  #screen(entry: Entry): void {
    const { transaction, parts } = entry;
    const reason = this.#services.participant.check(this.#home, parts.get(this.#id.home)!, transaction.deadlineMs);
    if (reason !== null) this.#leave(entry, { kind: 'rejected', reason });
  }

  async #lock(shard: GroupId, mayWait: boolean): Promise<void> {
    const { participant, remote, finisher } = this.#services;
    const parts = this.#entries.map(
      (entry) => (isActive(entry) && (entry.refuter ?? shard) === shard && entry.parts.get(shard)) || null,
    );
    const asked = this.#entries.filter((_, i) => parts[i] !== null);
    if (asked.length === 0) return;
    if (mayWait)
      for (const { transaction } of asked) transaction.obstacle = { kind: 'blocked', cause: 'locked', shard };
    if (shard === this.#id.home) {
      const { obstacles, unpin } = await participant.pin(this.#home, parts, mayWait);
      this.#unpin = unpin;
      for (const [i, obstacle] of obstacles.entries())
        if (obstacle && parts[i]) this.#decline(this.#entries[i]!, shard, obstacle);
      return;
    }
    const maxValueBytes = Math.min(MAX_VOTE_BYTES, Math.floor(MAX_VOTES_BYTES / this.#others.length));
    const command = { kind: 'txn_lock', id: this.#id, parts, shift: NO_SHIFT, maxValueBytes } as const;
    this.#pending.add(shard);
    this.#blamePending();
    const result = await inPhase('prepare', shard, asked, (span) => remote.send(shard, command, mayWait, span));
    // A request that got no response may have been applied, so that shard is sent an abort as well.
    const mayHoldLocks = result.kind !== 'verdicts' || (result.vote?.records.length ?? 0) > 0;
    if (!this.#pending.delete(shard)) return mayHoldLocks ? finisher.abort(this.#id, shard) : undefined;
    this.#blamePending();
    if (mayHoldLocks) this.#locked.add(shard);
    if (result.kind !== 'verdicts') return this.#declineAll(shard, result);
    const vote = result.vote && { ...result.vote, shard };
    if (mayHoldLocks) this.#votes.push(vote!);
    for (const [i, entry] of this.#entries.entries())
      if (parts[i]) this.#accept(entry, shard, result.verdicts[i]!, vote);
  }

  /** Without contention, a member that runs out of time reports a shard that has not responded. */
  #blamePending(): void {
    if (this.#plan.contended.length > 0) return;
    for (const shard of this.#pending) {
      const obstacle = { kind: 'blocked', cause: 'unreachable', shard } as const;
      for (const { transaction, parts, hasLeft } of this.#entries)
        if (!hasLeft && parts.has(shard)) transaction.obstacle = obstacle;
    }
  }

  #accept(entry: Entry, shard: GroupId, verdict: Verdict, vote: ShardVote | undefined): void {
    if (verdict.kind === 'admitted' || entry.hasLeft) return;
    if (verdict.kind !== 'refuted') return this.#decline(entry, shard, verdict);
    const { txn } = entry.transaction;
    const result = conclude(txn, [{ shard, part: entry.parts.get(shard)!, vote: verdict.vote }], positionsOf([vote!]));
    // With an idempotency key, the home has the last word: the request's own first attempt may have changed the key.
    if (txn.idempotency === null) this.#leave(entry, result);
    else if (result.kind === 'committed') entry.refuted = result;
    else entry.result = { kind: 'too_large' };
  }

  /** Of several obstacles, one that another attempt would meet again takes precedence. */
  #decline(entry: Entry, shard: GroupId, result: MemberResult): void {
    if (result.kind === 'blocked' && result.key !== undefined)
      this.#services.busyKeys.recordConflict(result.key, result.isStuck);
    if (entry.result === undefined || isRetriable(entry.result))
      entry.result = result.kind === 'blocked' ? { ...result, shard } : result;
  }

  #declineAll(shard: GroupId, result: MemberResult): void {
    for (const entry of this.#entries) if (entry.parts.has(shard)) this.#decline(entry, shard, result);
  }

  #dismiss(): void {
    for (const entry of this.#entries) if (entry.result && !entry.refuted) this.#leave(entry, entry.result);
  }

  #leave(entry: Entry, result: MemberResult): void {
    entry.result = result;
    entry.hasLeft = true;
    entry.settle(result);
  }

  async #commit(): Promise<void> {
    const { clock, participant, finisher, slowShards } = this.#services;
    const { home } = this.#id;
    this.#dismiss();
    for (const entry of this.#entries.filter(({ hasLeft }) => !hasLeft)) {
      const { transaction, refuter, refuted, parts } = entry;
      const hasAllVotes =
        refuter === undefined && [...parts.keys()].every((shard) => shard === home || this.#locked.has(shard));
      if (!refuted && !hasAllVotes) this.#leave(entry, DEFERRED);
      else if (transaction.mayDecide()) this.#screen(entry);
      else this.#leave(entry, LEADERSHIP_LOST);
    }
    const deciding = this.#entries.filter(({ hasLeft }) => !hasLeft);
    if (deciding.length === 0) return this.#abort();

    const startedMs = clock.monotonicMs();
    const command = this.#commandFor(deciding);
    const deadlineMs = Math.min(
      ...deciding.map(({ transaction }) => transaction.deadlineMs ?? Number.POSITIVE_INFINITY),
    );
    const proposal = inPhase('decide', home, deciding, (span) =>
      participant.propose(this.#home, command, { span, deadlineMs }),
    );
    this.#releaseHome();
    const outcome = await proposal;
    if (outcome.kind === 'decided') slowShards.recordCommit(clock.monotonicMs() - startedMs);
    if (outcome.kind === 'decided' && outcome.decision !== null) {
      finisher.commit(
        this.#id,
        outcome.decision,
        deciding.find(({ transaction }) => transaction.span)?.transaction.span,
      );
      for (const [shard] of outcome.decision.participants) this.#locked.delete(shard);
    }
    // The entry may still commit under the next leader. The participants then keep their locks until recovery has found
    // the outcome in the home's log.
    if (outcome.kind !== 'unknown') this.#abort();
    for (const [i, { hasLeft, settle }] of this.#entries.entries()) {
      if (!hasLeft) settle(outcome.kind === 'decided' ? outcome.results[i]! : outcome);
    }
  }

  #commandFor(deciding: readonly Entry[]): Command<'txn_commit'> {
    const id = this.#id;
    // The home's log gets no value that only another shard stores, unless a member's result depends on it.
    const unread = new Set(this.#votes.flatMap(({ records }) => records.map(([name]) => name)));
    for (const { transaction } of deciding) for (const name of readNames(transaction.txn)) unread.delete(name);
    const trim = (op: TxnOp): TxnOp =>
      op.kind === 'put' && unread.has(lockName(op.key)) ? { ...op, value: NO_VALUE } : op;
    const parts = this.#entries.map(({ hasLeft, refuted, transaction: { txn, keys } }): TxnPart | null => {
      if (hasLeft) return null;
      if (!refuted) return { ...txn, success: txn.success.map(trim), failure: txn.failure.map(trim) };
      // Only names the anchor, with which the result is recorded.
      return { ...emptyPart(txn), idempotency: txn.idempotency, compare: [{ key: keys[0]!.key, exists: true }] };
    });
    const refuted = this.#entries.flatMap((entry, i) => (entry.refuted ? [[i, entry.refuted] as const] : []));
    const traits = traitsOfAll(deciding.map((entry) => entry.parts.get(id.home)!));
    return { kind: 'txn_commit', traits, id, term: this.#term, shift: NO_SHIFT, parts, votes: this.#votes, refuted };
  }

  #abort(): void {
    for (const shard of this.#locked) this.#services.finisher.abort(this.#id, shard);
  }

  #releaseHome(): void {
    this.#unpin?.();
    this.#unpin = null;
  }
}

/** Gives each traced member a span for the phase. The work itself is traced below the first of them. */
function inPhase<T>(
  name: string,
  shard: GroupId,
  members: readonly Member[],
  work: (span?: Span) => Promise<T>,
): Promise<T> {
  const spans = members.flatMap(
    ({ transaction }) => transaction.span?.child(`txn ${name}`, { 'quorate.shard': shardName(shard) }) ?? [],
  );
  const result = work(spans[0]);
  for (const span of spans) span.endWith(result);
  return result;
}
