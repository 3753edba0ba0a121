/**
 * One attempt to commit several transactions, its *members*, under one set of locks. A lone transaction is a commit
 * with one member. All members have the same *home*: the shard that this node leads, and whose log decides them.
 *
 * 1. Each other shard applies `txn_lock`. It locks the members' keys, and responds with their records, its *vote*.
 * 2. The home applies `txn_commit`. It runs the members in order on its own keys and the votes, and so commits them.
 * 3. `Finisher` sends the decision to the other shards, which write and unlock. The clients do not wait for this.
 *
 * A member that meets a locked key, a slow shard or its deadline *leaves* with a result of its own, and the other
 * members continue. A shard can also *refute* a member: it finds a comparison false, and can answer without any locks.
 *
 * Only this object ever proposes the attempt's `txn_commit`. As long as it has not done so, nothing can have committed,
 * and it may tell the other shards to abort.
 */
import { type Clock, type GroupId, type Replica, readBarrier } from '../../../raft/index.ts';
import { shardName } from '../../../shardctrl/index.ts';
import type { TxnOp } from '../../api/data/keys.ts';
import type { Span } from '../../api/telemetry/tracing.ts';
import { withTimeout } from '../../cluster/rpc/waiting.ts';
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
} from '../../storage/store/index.ts';
import type { CommitPlan } from './commit-plan.ts';
import type { BusyKeys, SlowShards } from './obstacles.ts';
import { type Command, LEADERSHIP_LOST, type Proposed } from './participant.ts';
import type { CommitServices } from './solo-commit.ts';
import type { Transaction } from './transaction.ts';

/** Limits on the values in one vote and in all votes, which become part of the home's log entry. */
const MAX_VOTE_BYTES = 256 * 1024;
const MAX_VOTES_BYTES = 2 * 1024 * 1024;
/** How long the home may take to confirm with a majority that this node is still its leader. */
const LEADER_CHECK_MS = 2_000;
const NO_VALUE = Buffer.alloc(0);

/** Besides the results of a proposal, `deferred` asks for another shared commit, and `too_large` for a solo commit. */
export type MemberResult = Proposed | Declined;

export interface Member {
  readonly transaction: Transaction;
  /** A shard that is expected to refute the transaction. If set, this attempt asks no other shard about it. */
  readonly refuter: GroupId | undefined;
  /** Gives the member its result for this attempt. Only the first call counts. */
  readonly settle: (result: MemberResult) => void;
}

export interface SharedCommitServices extends CommitServices {
  readonly clock: Clock;
  readonly busyKeys: BusyKeys;
  readonly slowShards: SlowShards;
}

/** A member's progress in this attempt. */
interface Entry extends Member {
  /** The member's comparisons and operations, divided by the shards that own their keys. */
  readonly parts: ReadonlyMap<GroupId, TxnPart>;
  /** Why the member will not be executed. Until the member has left, another shard's response can replace this. */
  result?: MemberResult;
  /**
   * The result of a refuted member that still has to pass through the home's log; see `#onVerdict`. It takes precedence
   * over `result`, because a refuted transaction needs none of its other shards.
   */
  refuted?: Committed;
  /** True once the member has been settled with `result`. It is not part of the decision then. */
  hasLeft?: boolean;
}

/** True if the member still needs locks. */
const isActive = ({ result, refuted, transaction }: Entry): boolean => !result && !refuted && !transaction.hasGivenUp;

/** True if the member may succeed in the very next shared commit. */
const isRetriable = (result: MemberResult): boolean =>
  result.kind === 'deferred' || (result.kind === 'blocked' && result.cause === 'locked');

export class SharedCommit {
  readonly #services: SharedCommitServices;
  readonly #home: Replica;
  readonly #id: TxnId;
  /**
   * The home's term at the start. `txn_commit` has no effect in a later term, because another leader may have reported
   * the attempt as aborted in between.
   */
  readonly #term: number;
  readonly #plan: CommitPlan;
  readonly #entries: readonly Entry[];
  /** The shards of all members, except the home. */
  readonly #others: readonly GroupId[];
  readonly #votes: ShardVote[] = [];
  /** The shards other than the home that may hold locks of this attempt. */
  readonly #locked = new Set<GroupId>();
  /** The shards whose response to `txn_lock` is outstanding. A shard is removed if the commit goes on without it. */
  readonly #pending = new Set<GroupId>();
  /** Set while the home's keys are pinned. See `Participant.pin`. */
  #unpin: (() => void) | null = null;

  /** @param home must be a ready leader: a leader that has applied an entry of its own term */
  constructor(services: SharedCommitServices, home: Replica, id: TxnId, plan: CommitPlan, members: readonly Member[]) {
    this.#services = services;
    this.#home = home;
    this.#id = id;
    this.#term = home.term;
    this.#plan = plan;
    // All members are divided among the shards at one instant, so that they agree on the owner of each key.
    // `txn_commit` takes a key to be on the shard that has voted for it. If a migration in between made a member assign
    // the key to another shard, that member's write would be lost.
    this.#entries = members.map((member) => {
      const { txn } = member.transaction;
      // A shard can refute a member only if it has all keys of the failure branch. A shard sees only its own part and
      // cannot check that, so the part is marked with `hasWholeFailure`.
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

  /** Runs the attempt. Unless it throws, every member has its result afterwards. */
  async run(): Promise<void> {
    const { clock, slowShards } = this.#services;
    const { home } = this.#id;
    // A leader takes an election timeout to notice that it has lost its majority. A decision that it proposed meanwhile
    // would have an unknown outcome, and keep keys of healthy shards locked until the home is available again. So the
    // home confirms its majority before the decision. To save time, the locks are taken during that check, unless a
    // recent check was slow. Safety does not depend on any of this.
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
      this.#unpinHome();
    }
  }

  /**
   * Takes the locks on all shards. It first waits for the locks on the plan's contended shards, in ascending order and
   * before taking any other lock. All commits use that order, so they cannot deadlock. It then locks the remaining
   * shards in parallel, without waiting for keys that are locked.
   */
  async #lockAll(): Promise<void> {
    const { clock, remote, slowShards } = this.#services;
    const { contended, awaited } = this.#plan;
    const { home } = this.#id;
    for (const entry of this.#entries) this.#leaveIfRejected(entry);
    // If a shard may be down, probe it before taking any lock. Otherwise keys on healthy shards would stay locked until
    // the call to that shard times out.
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
      this.#settleDeclined();
    }
    if (!contended.includes(home)) await this.#lock(home, false);
    this.#settleDeclined();
    const calls = new Map(
      this.#others.filter((shard) => !contended.includes(shard)).map((shard) => [shard, this.#lock(shard, false)]),
    );
    if (this.#pending.size === 0) return;
    const called = [...this.#pending];
    await withTimeout(clock, Promise.all(calls.values()), slowShards.timeoutMs, null);
    this.#deferSlowShards(called);
    await Promise.all([...this.#pending].map((shard) => calls.get(shard)));
  }

  /**
   * Called once the shards have had their time to respond, so those still pending are slow. A slow shard must delay
   * neither the members that do not need it, nor other commits that wait for this commit's busy keys. So this commit
   * goes on without the members that need the shard. Their next plan lists the shard as awaited, which puts them into
   * a commit of their own.
   */
  #deferSlowShards(called: readonly GroupId[]): void {
    const { slowShards } = this.#services;
    const { contended, awaited } = this.#plan;
    const delaysOthers = (shard: GroupId): boolean =>
      contended.length > 0 ||
      this.#entries.some((entry) => entry.refuted || (isActive(entry) && !entry.parts.has(shard)));
    for (const shard of called) slowShards[this.#pending.has(shard) ? 'add' : 'delete'](shard);
    for (const shard of [...this.#pending].filter((each) => !awaited.includes(each) && delaysOthers(each))) {
      this.#pending.delete(shard);
      this.#declineAll(shard, DEFERRED);
    }
    this.#settleDeclined();
  }

  /**
   * Makes a member leave if the home would reject it, such as for its deadline or for lack of disk space. The rejection
   * would otherwise hit `txn_commit`, and with it all members.
   */
  #leaveIfRejected(entry: Entry): void {
    const { transaction, parts } = entry;
    const reason = this.#services.participant.check(this.#home, parts.get(this.#id.home)!, transaction.deadlineMs);
    if (reason !== null) this.#leave(entry, { kind: 'rejected', reason });
  }

  /** Locks the active members' keys on one shard, or pins them on the home, and records the verdict on each member. */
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
    // A request that got no response may have been applied, so that shard may hold locks and must be sent an abort too.
    const mayHoldLocks = result.kind !== 'verdicts' || (result.vote?.records.length ?? 0) > 0;
    // If the commit has gone on without this shard, the vote comes too late, and its locks are released.
    if (!this.#pending.delete(shard)) return mayHoldLocks ? finisher.abort(this.#id, shard) : undefined;
    this.#blamePending();
    if (mayHoldLocks) this.#locked.add(shard);
    if (result.kind !== 'verdicts') return this.#declineAll(shard, result);
    const vote = result.vote && { ...result.vote, shard };
    if (mayHoldLocks) this.#votes.push(vote!);
    for (const [i, entry] of this.#entries.entries())
      if (parts[i]) this.#onVerdict(entry, shard, result.verdicts[i]!, vote);
  }

  /**
   * Records a pending shard as the obstacle of the members that need it, so that a member that runs out of time names
   * that shard in its error. If the commit waits for busy keys, those keys are the likelier cause, and remain the
   * obstacle.
   */
  #blamePending(): void {
    if (this.#plan.contended.length > 0) return;
    for (const shard of this.#pending) {
      const obstacle = { kind: 'blocked', cause: 'unreachable', shard } as const;
      for (const { transaction, parts, hasLeft } of this.#entries)
        if (!hasLeft && parts.has(shard)) transaction.obstacle = obstacle;
    }
  }

  /** Handles one shard's verdict on one member. */
  #onVerdict(entry: Entry, shard: GroupId, verdict: Verdict, vote: ShardVote | undefined): void {
    if (verdict.kind === 'admitted' || entry.hasLeft) return;
    if (verdict.kind !== 'refuted') return this.#decline(entry, shard, verdict);
    const { txn } = entry.transaction;
    const result = conclude(txn, [{ shard, part: entry.parts.get(shard)!, vote: verdict.vote }], positionsOf([vote!]));
    // The member is refuted, and without an idempotency key that is its result. With an idempotency key, the request
    // may be a retry whose comparison is false only because its first attempt has committed. The result then has to
    // pass through the home's log, where the recorded result of that first attempt takes precedence.
    if (txn.idempotency === null) this.#leave(entry, result);
    else if (result.kind === 'committed') entry.refuted = result;
    else entry.result = { kind: 'too_large' };
  }

  /**
   * Records why a shard has declined a member. If several shards decline it, a lasting reason such as a full disk
   * replaces a temporary one such as a lock. Otherwise the member would be retried in vain.
   */
  #decline(entry: Entry, shard: GroupId, result: MemberResult): void {
    if (result.kind === 'blocked' && result.key !== undefined)
      this.#services.busyKeys.recordConflict(result.key, result.isStuck);
    if (entry.result === undefined || isRetriable(entry.result))
      entry.result = result.kind === 'blocked' ? { ...result, shard } : result;
  }

  /** Declines every member that needs the shard. */
  #declineAll(shard: GroupId, result: MemberResult): void {
    for (const entry of this.#entries) if (entry.parts.has(shard)) this.#decline(entry, shard, result);
  }

  /** Lets the declined members leave, so that their retries need not wait for the rest of this commit. */
  #settleDeclined(): void {
    for (const entry of this.#entries) if (entry.result && !entry.refuted) this.#leave(entry, entry.result);
  }

  #leave(entry: Entry, result: MemberResult): void {
    entry.result = result;
    entry.hasLeft = true;
    entry.settle(result);
  }

  /** Proposes the decision for the remaining members, tells the other shards, and settles the members. */
  async #commit(): Promise<void> {
    const { clock, participant, finisher, slowShards } = this.#services;
    const { home } = this.#id;
    this.#settleDeclined();
    for (const entry of this.#entries.filter(({ hasLeft }) => !hasLeft)) {
      const { transaction, refuter, refuted, parts } = entry;
      // A member that was sent only to its expected refuter, and was not refuted, lacks the locks on its other shards.
      const hasAllVotes =
        refuter === undefined && [...parts.keys()].every((shard) => shard === home || this.#locked.has(shard));
      if (!refuted && !hasAllVotes) this.#leave(entry, DEFERRED);
      else if (transaction.mayDecide()) this.#leaveIfRejected(entry);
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
    // Any lock that is granted from now on follows `txn_commit` in the log, so the pins are no longer needed.
    this.#unpinHome();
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
    // Abort the shards that the decision does not list, or all shards if there is no decision. After an unknown
    // outcome, however, the entry may still commit under the next leader. The shards then have to keep their locks
    // until recovery has found the outcome in the home's log.
    if (outcome.kind !== 'unknown') this.#abort();
    for (const [i, { hasLeft, settle }] of this.#entries.entries()) {
      if (!hasLeft) settle(outcome.kind === 'decided' ? outcome.results[i]! : outcome);
    }
  }

  /**
   * Builds the home's log entry. A member that has left stays in the list as null, because the other shards identify
   * each member by its position.
   */
  #commandFor(deciding: readonly Entry[]): Command<'txn_commit'> {
    const id = this.#id;
    // A shard that has voted for a key already has the values that members put there, from `txn_lock`. The home needs
    // such a value only if some member reads the key, so the other values are left out to keep the home's log small.
    const unread = new Set(this.#votes.flatMap(({ records }) => records.map(([name]) => name)));
    for (const { transaction } of deciding) for (const name of readNames(transaction.txn)) unread.delete(name);
    const trim = (op: TxnOp): TxnOp =>
      op.kind === 'put' && unread.has(lockName(op.key)) ? { ...op, value: NO_VALUE } : op;
    const parts = this.#entries.map(({ hasLeft, refuted, transaction: { txn, keys } }): TxnPart | null => {
      if (hasLeft) return null;
      if (!refuted) return { ...txn, success: txn.success.map(trim), failure: txn.failure.map(trim) };
      // A refuted member is not executed. Its part only names its first key, under which the home records the result.
      return { ...emptyPart(txn), idempotency: txn.idempotency, compare: [{ key: keys[0]!.key, exists: true }] };
    });
    const refuted = this.#entries.flatMap((entry, i) => (entry.refuted ? [[i, entry.refuted] as const] : []));
    const traits = traitsOfAll(deciding.map((entry) => entry.parts.get(id.home)!));
    return { kind: 'txn_commit', traits, id, term: this.#term, shift: NO_SHIFT, parts, votes: this.#votes, refuted };
  }

  #abort(): void {
    for (const shard of this.#locked) this.#services.finisher.abort(this.#id, shard);
  }

  #unpinHome(): void {
    this.#unpin?.();
    this.#unpin = null;
  }
}

/**
 * Runs one phase of the commit, with a span in the trace of each traced member. A span has only one parent, so the
 * spans of the work itself appear in the first of those traces.
 */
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
