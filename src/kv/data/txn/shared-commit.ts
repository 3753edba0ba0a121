/**
 * The protocol of one attempt to commit several transactions, its *members*, under one set of locks. All members have
 * the same *home*: the shard that this node leads, and whose log decides them.
 *
 * 1. `lock`: each other shard applies `txn_lock`. It locks the members' keys, and responds with a *vote*.
 * 2. `decide`: the home applies `txn_commit`, which runs the members in order on its own keys and the votes.
 * 3. `Finisher` sends the decision to the other shards, which write and unlock. The clients do not wait for this.
 *
 * A member commits only if all of its shards have admitted it, and `txn_commit` is applied in the term in which the
 * attempt began. Any other member *leaves* with a result of its own. A shard can also *refute* a member: it finds a
 * comparison false, and can answer without any locks. commit-policy.ts decides when to take each step.
 *
 * Only this object ever proposes the attempt's `txn_commit`. As long as it has not done so, nothing can have committed,
 * and it may tell the other shards to abort.
 */
import type { GroupId, Replica } from '../../../raft/index.ts';
import type { TxnOp } from '../../api/data/keys.ts';
import {
  type Blocked,
  type Committed,
  conclude,
  DEFERRED,
  type Declined,
  emptyPart,
  isRefutable,
  lockKeyOf,
  NO_SHIFT,
  positionsOf,
  readKeysOf,
  type ShardVote,
  type TxnId,
  type TxnPart,
  traitsOfAll,
  type Verdict,
} from '../../storage/store/index.ts';
import { type Command, LEADERSHIP_LOST, type Proposed } from './participant.ts';
import { type CommitServices, inPhase, type Transaction } from './transaction.ts';

/** Limits on the values in one vote and in all votes, which become part of the home's log entry. */
const MAX_VOTE_BYTES = 256 * 1024;
const MAX_VOTES_BYTES = 2 * 1024 * 1024;
/** Leaving a shorter value out of the home's entry would cost more than storing it. */
const MIN_OMITTED_BYTES = 512;

/** Besides the results of a proposal, `deferred` asks for another shared commit, and `too_large` for a solo commit. */
export type MemberResult = Proposed | Declined;

export interface Member {
  readonly transaction: Transaction;
  /** A shard that is expected to refute the transaction. If set, this attempt asks no other shard about it. */
  readonly refuter: GroupId | undefined;
  /** Gives the member its result for this attempt. Only the first call counts. */
  readonly settle: (result: MemberResult) => void;
}

/** A member's progress in this attempt. */
interface Entry extends Member {
  /** The member's comparisons and operations, divided by the shards that own their keys. */
  readonly parts: ReadonlyMap<GroupId, TxnPart>;
  /** Why the member will not be executed. Until the member has left, another shard's response can replace this. */
  result: MemberResult | null;
  /**
   * The result of a refuted member that still has to pass through the home's log; see `#onVerdict`. It takes precedence
   * over `result`, because a refuted transaction needs none of its other shards.
   */
  refuted: Committed | null;
  /** True once the member has been settled with `result`. It is not part of the decision then. */
  hasLeft: boolean;
}

/** True if the member still needs locks. */
const isActive = ({ result, refuted, transaction }: Entry): boolean => !result && !refuted && !transaction.hasGivenUp;

/** True if the member may succeed in the very next shared commit. */
const isRetriable = (result: MemberResult): boolean =>
  result.kind === 'deferred' || (result.kind === 'blocked' && result.cause === 'locked');

export class SharedCommit {
  readonly home: Replica;
  /** The shards of all members, except the home. */
  readonly others: GroupId[] = [];
  /** The shards whose response to `txn_lock` is outstanding, and still wanted. */
  readonly pending = new Set<GroupId>();
  readonly #services: CommitServices;
  readonly #id: TxnId;
  /**
   * The home's term at the start. `txn_commit` has no effect in a later term, because another leader may have reported
   * the attempt as aborted in between.
   */
  readonly #term: number;
  readonly #entries: readonly Entry[];
  readonly #votes: ShardVote[] = [];
  /** The shards other than the home that may hold locks of this attempt. */
  readonly #locked = new Set<GroupId>();
  /** Set while the home's keys are pinned. See `Participant.pin`. */
  #unpin: (() => void) | null = null;

  /** @param home must be a ready leader: a leader that has applied an entry of its own term */
  constructor(services: CommitServices, home: Replica, id: TxnId, members: readonly Member[]) {
    this.#services = services;
    this.home = home;
    this.#id = id;
    this.#term = home.term;
    // All members are divided among the shards at one instant, so that they agree on the owner of each key.
    // `txn_commit` takes a key to be on the shard that has voted for it. If a migration in between made a member assign
    // the key to another shard, that member's write would be lost.
    this.#entries = members.map(({ transaction, refuter, settle }) => {
      const parts = new Map<GroupId, TxnPart>();
      for (const { shard, part } of transaction.split(services.maps)) {
        // A shard can refute a member only if it has all keys of the failure branch, which it cannot tell from its part.
        const hasWholeFailure = isRefutable(part) && part.failure.length === transaction.txn.failure.length;
        parts.set(shard, hasWholeFailure ? { ...part, hasWholeFailure } : part);
        if (shard !== id.home && !this.others.includes(shard)) this.others.push(shard);
      }
      return { transaction, refuter, settle, parts, result: null, refuted: null, hasLeft: false };
    });
  }

  /** Locks the active members' keys on one shard, or pins them on the home, and records the verdict on each member. */
  async lock(shard: GroupId, mayWait: boolean): Promise<void> {
    const { participant, remote, finisher } = this.#services;
    const parts = this.#entries.map(
      (entry) => (isActive(entry) && (entry.refuter ?? shard) === shard && entry.parts.get(shard)) || null,
    );
    const asked = this.#entries.filter((_, i) => parts[i] !== null).map(({ transaction }) => transaction);
    if (asked.length === 0) return;
    if (shard === this.#id.home) {
      const { obstacles, unpin } = await participant.pin(this.home, parts, mayWait);
      this.#unpin = unpin;
      for (const [i, obstacle] of obstacles.entries())
        if (obstacle && parts[i]) this.#decline(this.#entries[i]!, shard, obstacle);
      return;
    }
    const maxValueBytes = Math.min(MAX_VOTE_BYTES, Math.floor(MAX_VOTES_BYTES / this.others.length));
    const command = { kind: 'txn_lock', id: this.#id, parts, shift: NO_SHIFT, maxValueBytes } as const;
    this.pending.add(shard);
    const result = await inPhase('prepare', shard, asked, (span) => remote.send(shard, command, mayWait, span));
    const vote = result.kind === 'verdicts' ? result.vote && { ...result.vote, shard } : undefined;
    // A request that got no response may have been applied, so that shard may hold locks and must be sent an abort too.
    const mayHoldLocks = result.kind !== 'verdicts' || Boolean(vote?.evaluations ?? vote?.records.length);
    // If the commit has gone on without this shard, the vote comes too late, and its locks are released.
    if (!this.pending.delete(shard)) return mayHoldLocks ? finisher.abort(this.#id, shard) : undefined;
    if (mayHoldLocks) this.#locked.add(shard);
    if (result.kind !== 'verdicts') return this.giveUpOn(shard, result);
    if (mayHoldLocks) this.#votes.push(vote!);
    for (const [i, entry] of this.#entries.entries())
      if (parts[i]) this.#onVerdict(entry, shard, result.verdicts[i]!, vote);
  }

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
    if (entry.result === null || isRetriable(entry.result))
      entry.result = result.kind === 'blocked' ? { ...result, shard } : result;
  }

  /** Stops waiting for the shard, and declines every member that needs it. */
  giveUpOn(shard: GroupId, result: MemberResult): void {
    this.pending.delete(shard);
    for (const entry of this.#entries) if (entry.parts.has(shard)) this.#decline(entry, shard, result);
  }

  /** True if some member could be decided without this shard. */
  hasMemberWithout(shard: GroupId): boolean {
    return this.#entries.some((entry) => entry.refuted || (isActive(entry) && !entry.parts.has(shard)));
  }

  /** Sets what the members that need the obstacle's shard will report if they run out of time. */
  blame(obstacle: Blocked & { readonly shard: GroupId }): void {
    for (const { transaction, parts, hasLeft } of this.#entries)
      if (!hasLeft && parts.has(obstacle.shard)) transaction.obstacle = obstacle;
  }

  /** Lets the declined members leave, so that their retries need not wait for the rest of this commit. */
  dismissDeclined(): void {
    for (const entry of this.#entries) if (entry.result && !entry.refuted) this.#leave(entry, entry.result);
  }

  /**
   * Makes the members leave that the home would reject, such as for their deadline or for lack of disk space. The
   * rejection would otherwise hit `txn_commit`, and with it all members.
   */
  dismissRejected(): void {
    for (const entry of this.#entries.filter(({ hasLeft }) => !hasLeft)) {
      const { transaction, parts } = entry;
      const reason = this.#services.participant.check(this.home, parts.get(this.#id.home)!, transaction.deadlineMs);
      if (reason !== null) this.#leave(entry, { kind: 'rejected', reason });
    }
  }

  dismissAll(result: MemberResult): void {
    for (const entry of this.#entries) this.#leave(entry, result);
  }

  #leave(entry: Entry, result: MemberResult): void {
    entry.result = result;
    entry.hasLeft = true;
    entry.settle(result);
  }

  /**
   * Proposes the decision for the remaining members, tells the other shards, and settles the members. Resolves to true
   * if the home has applied the entry. See `Finisher.commit` for `mayFinishLate`.
   */
  async decide(mayFinishLate: boolean): Promise<boolean> {
    const { participant, finisher } = this.#services;
    const id = this.#id;
    this.dismissDeclined();
    for (const entry of this.#entries.filter(({ hasLeft }) => !hasLeft)) {
      const { transaction, refuter, refuted, parts } = entry;
      // A member that was sent only to its expected refuter, and was not refuted, lacks the locks on its other shards.
      const hasAllVotes =
        refuter === undefined && this.others.every((shard) => !parts.has(shard) || this.#locked.has(shard));
      if (!refuted && !hasAllVotes) this.#leave(entry, DEFERRED);
      else if (!transaction.mayDecide()) this.#leave(entry, LEADERSHIP_LOST);
    }
    this.dismissRejected();
    const deciding = this.#entries.filter(({ hasLeft }) => !hasLeft).map(({ transaction }) => transaction);
    const deadlineMs = Math.min(...deciding.map(({ deadlineMs = Infinity }) => deadlineMs));
    const propose = (span?: Transaction['span']) =>
      participant.propose(this.home, this.#command(deciding), { span, deadlineMs });
    const proposal = deciding.length === 0 ? LEADERSHIP_LOST : inPhase('decide', id.home, deciding, propose);
    // Any lock that is granted from now on follows `txn_commit` in the log, so the pins are no longer needed.
    this.unpin();
    const outcome = await proposal;
    if (outcome.kind === 'decided' && outcome.decision !== null) {
      finisher.commit(id, outcome.decision, deciding.find(({ span }) => span)?.span, mayFinishLate);
      for (const [shard] of outcome.decision.participants) this.#locked.delete(shard);
    }
    // Abort the shards that the decision does not list, or all shards if there is no decision. After an unknown
    // outcome, however, the entry may still commit under the next leader. The shards then have to keep their locks
    // until recovery has found the outcome in the home's log.
    if (outcome.kind !== 'unknown') for (const shard of this.#locked) finisher.abort(id, shard);
    for (const [i, { hasLeft, settle }] of this.#entries.entries())
      if (!hasLeft) settle(outcome.kind === 'decided' ? outcome.results[i]! : outcome);
    return outcome.kind === 'decided';
  }

  /**
   * Builds the home's log entry. A member that has left stays in the list as null, because the other shards identify
   * each member by its position.
   */
  #command(deciding: readonly Transaction[]): Command<'txn_commit'> {
    const id = this.#id;
    // Another shard already has the values that members put there, from `txn_lock`. The home needs such a value only if
    // some member reads the key, so the other values are left out to keep the home's log small.
    let read: Set<string> | undefined;
    const isOmitted = (op: TxnOp, own: readonly TxnOp[]): boolean => {
      if (op.kind !== 'put' || op.value.length < MIN_OMITTED_BYTES || own.includes(op)) return false;
      read ??= new Set(deciding.flatMap(({ txn }) => readKeysOf(txn)).map(({ name }) => name));
      return !read.has(lockKeyOf(op).name);
    };
    const trim = (ops: readonly TxnOp[], own: readonly TxnOp[]): readonly TxnOp[] =>
      ops.some((op) => isOmitted(op, own))
        ? ops.map((op) => (isOmitted(op, own) ? { ...op, value: Buffer.alloc(0) } : op))
        : ops;
    const homeParts = this.#entries.map(({ hasLeft, parts }) => (hasLeft ? null : parts.get(id.home)!));
    const parts = this.#entries.map(({ refuted, transaction: { txn, keys } }, i): TxnPart | null => {
      const own = homeParts[i];
      if (!own) return null;
      // A refuted member is not executed. Its part only names its first key, under which the home records the result.
      if (refuted)
        return { ...emptyPart(txn), idempotency: txn.idempotency, compare: [{ key: keys[0]!.key, exists: true }] };
      const [success, failure] = [trim(txn.success, own.success), trim(txn.failure, own.failure)];
      return success === txn.success && failure === txn.failure ? txn : { ...txn, success, failure };
    });
    const refuted = this.#entries.flatMap((entry, i) => (entry.refuted ? [[i, entry.refuted] as const] : []));
    const traits = traitsOfAll(homeParts);
    return { kind: 'txn_commit', traits, id, term: this.#term, shift: NO_SHIFT, parts, votes: this.#votes, refuted };
  }

  unpin(): void {
    this.#unpin?.();
    this.#unpin = null;
  }
}
