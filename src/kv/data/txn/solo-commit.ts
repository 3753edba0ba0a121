/**
 * One attempt to commit a single transaction across shards. It serves the transactions that are too large for a
 * `SharedCommit` or have ranges. Each shard evaluates its own *part* of the transaction,
 * so stored values need not pass through the log of the *home*, the shard that this node leads and whose log decides.
 *
 * 1. The home applies `txn_begin`, which stores a *pending record* of the attempt and prepares the home's part.
 * 2. Each other shard applies `txn_prepare`. It locks its keys and ranges, and responds with its results, its *vote*.
 * 3. The home applies `txn_decide`, which commits if the record is still pending. Deleting the record aborts the
 * attempt.
 * 4. `Finisher` sends the decision to the other shards, which write and unlock. The client does not wait for this.
 *
 * Only this object ever proposes the attempt's `txn_decide`, and only once. As long as it has not done so, nothing can
 * have committed, and it may tell the other shards to abort.
 */

import type { GroupId } from '../../../raft/index.ts';
import type { LogPosition } from '../../../shardctrl/index.ts';
import {
  allHold,
  type Blocked,
  commitRevision,
  conclude,
  emptyPart,
  miscountedSlot,
  positionsOf,
  type ShardPart,
  type TxnId,
  type Vote,
  writtenNames,
} from '../../storage/store/index.ts';
import { LEADERSHIP_LOST, type Proposed } from './participant.ts';
import { type CommitServices, inPhase, type Transaction } from './transaction.ts';

/**
 * `parallel` locks all shards at once, and fails if any key is locked. `ordered` waits for the locks on one shard after
 * another. It goes in ascending order of shard, like every commit that waits, which rules out deadlock.
 */
export type Locking = 'parallel' | 'ordered';

/**
 * Converts the result of a command that precedes the decision. If its outcome is unknown, the command may have taken
 * locks, which recovery releases, but it cannot have committed anything. It is therefore reported as a rejection, so
 * that the router may retry even without an idempotency key.
 */
const beforeDecision = (result: Proposed): Proposed => (result.kind === 'unknown' ? LEADERSHIP_LOST : result);

const isBlocked = (result: Proposed, cause: Blocked['cause']): boolean =>
  result.kind === 'blocked' && result.cause === cause;

export class SoloCommit {
  readonly #services: CommitServices;
  readonly #transaction: Transaction;
  /** In ascending order of shard. */
  readonly #parts: readonly ShardPart[];
  readonly #isOrdered: boolean;
  readonly #votes = new Map<GroupId, Vote>();
  /** The shards other than the home that may hold locks of this attempt. */
  readonly #locked = new Set<GroupId>();

  constructor(services: CommitServices, transaction: Transaction, parts: readonly ShardPart[], locking: Locking) {
    this.#services = services;
    this.#transaction = transaction;
    this.#parts = parts;
    this.#isOrdered = locking === 'ordered';
  }

  /** Stores the pending record on the home. If the result is `begun`, call `complete` with its id. */
  async begin(): Promise<Proposed> {
    const { home, txn, deadlineMs } = this.#transaction;
    const parts = this.#parts;
    const at = parts.findIndex(({ shard }) => shard === home.group);
    if (at < 0) throw new Error('invariant: the home of a transaction has none of its keys');
    // Ordered locking must not lock the home before a shard with a lower number. But every prepare needs the attempt's
    // id, which comes from `txn_begin`. In that case, begin without keys, and prepare the home later in its turn.
    const part = this.#isOrdered && at > 0 ? emptyPart(txn) : parts[at]!.part;
    const command = { kind: 'txn_begin', home: home.group, part } as const;
    const result = await inPhase('begin', home.group, [this.#transaction], (span) =>
      this.#services.participant.acquire(home, command, this.#isOrdered, { span, deadlineMs }),
    );
    if (result.kind === 'begun' && result.vote !== null) this.#votes.set(home.group, result.vote);
    return beforeDecision(result);
  }

  /** Collects the remaining votes, and then commits or aborts. */
  async complete(id: TxnId): Promise<Proposed> {
    const failure = (await this.#prepareAll(id)) ?? (await this.#completeTallies(id));
    if (failure === null && this.#transaction.mayDecide()) return this.#decide(id);
    await this.#abort(id);
    return failure ?? LEADERSHIP_LOST;
  }

  /** Returns null once every shard has voted. Otherwise returns the result of a shard that did not vote. */
  async #prepareAll(id: TxnId): Promise<Proposed | null> {
    const parts = this.#parts.filter(({ shard }) => !this.#votes.has(shard));
    for (const step of this.#isOrdered ? parts.map((part) => [part]) : [parts]) {
      const results = await Promise.all(step.map((part) => this.#prepare(id, part)));
      const failures = results.filter(({ kind }) => kind !== 'voted');
      // A lock conflict makes the coordinator try again with ordered locking. If another shard has failed for a
      // different reason, that second attempt would fail too, so report the other reason instead of the conflict.
      if (failures.length > 0) return failures.find((result) => !isBlocked(result, 'locked')) ?? failures[0]!;
    }
    return null;
  }

  /** Returns null once the tallies of all ranges are those of an instant at which all locks were held. */
  async #completeTallies(id: TxnId): Promise<Proposed | null> {
    const { home, txn } = this.#transaction;
    if (txn.ranges === undefined) return null;
    const own = this.#voted().find(({ shard }) => shard === home.group)!;
    if (own.vote.ranges === undefined) {
      const result = await this.#services.participant.tallyRanges(home, id, own.part, own.vote);
      if (result.kind !== 'voted') return result;
      this.#votes.set(home.group, result);
    }
    return this.#confirmTallies(id);
  }

  /**
   * Two things can change a range under its lock, between an early vote and the last one. A slot can arrive from a shard
   * that is not locked yet. A counted key can expire, and a client can see that and then write a key that is not locked
   * yet. So the shards concerned are asked again, now that all locks are held.
   */
  async #confirmTallies(id: TxnId): Promise<Proposed | null> {
    const { txn } = this.#transaction;
    const before = this.#voted();
    const hasMoved = miscountedSlot(txn, before) !== null;
    const outdated = before.filter(({ vote: { ranges } }) => ranges && (hasMoved || ranges.expiresMs > 0));
    if (!hasMoved && (outdated.length === 0 || before.length === 1)) return null;
    const results = await Promise.all(outdated.map((part) => this.#prepare(id, part)));
    const failure = results.find(({ kind }) => kind !== 'voted');
    if (failure !== undefined) return failure;
    const after = this.#voted();
    const slot = miscountedSlot(txn, after);
    if (slot !== null) return { kind: 'blocked', cause: 'slot_moving', slot, shard: this.#services.maps.ownerOf(slot) };
    // The new votes are from different instants too, so they can add up to a state that never existed. But keys can only
    // vanish now. Comparisons that hold in two rounds therefore held in between, and one that is false was so at some time.
    const isSettled = !allHold(txn, after) || (!hasMoved && allHold(txn, before));
    return isSettled ? null : this.#confirmTallies(id);
  }

  #voted(): (ShardPart & { readonly vote: Vote })[] {
    if (this.#votes.size !== this.#parts.length) throw new Error('invariant: a transaction lacks a vote');
    return this.#parts.map((part) => ({ ...part, vote: this.#votes.get(part.shard)! }));
  }

  async #prepare(id: TxnId, { shard, part }: ShardPart): Promise<Proposed> {
    const { participant, remote } = this.#services;
    const { home } = this.#transaction;
    const command = { kind: 'txn_prepare', id, part } as const;
    const isHome = shard === home.group;
    const mayWait = this.#isOrdered;
    const result = await inPhase('prepare', shard, [this.#transaction], (span) =>
      isHome ? participant.prepare(home, command, mayWait, span) : remote.send(shard, command, mayWait, span),
    );
    if (result.kind === 'voted') this.#votes.set(shard, result);
    // A prepare that got no response may have been applied, so that shard may hold locks and must be sent an abort too.
    // So must a shard that has failed to read the ranges that it had locked.
    if (!isHome && (result.kind === 'voted' || isBlocked(result, 'unreachable') || part.ranges))
      this.#locked.add(shard);
    return result.kind === 'blocked' ? { ...result, shard } : beforeDecision(result);
  }

  /** Combines the votes into the transaction's result, and proposes the decision. */
  async #decide(id: TxnId): Promise<Proposed> {
    const { participant, finisher } = this.#services;
    const { home, txn, deadlineMs } = this.#transaction;
    const voted = this.#voted();
    const others = voted.filter(({ shard }) => shard !== home.group);
    const participants = others.map(({ shard, vote }): LogPosition => [shard, vote.index]);
    const result = conclude(txn, voted, positionsOf(others.map(({ shard, vote }) => ({ shard, ...vote }))));
    // The votes show an error, such as an increment of a non-number. It may be reported only if `#abort` returns true.
    if (result.kind !== 'committed') return (await this.#abort(id)) ? result : LEADERSHIP_LOST;

    // If several shards write, the decision lists their keys in a manifest. After a shard has lost its majority, the
    // forced recovery uses the manifest to find transactions that survived only in part.
    const branch = result.succeeded ? 'success' : 'failure';
    const all = voted.map(({ shard, part, vote }) => ({ shard, index: vote.index, keys: writtenNames(part[branch]) }));
    const written = all.filter(({ keys }) => keys.length > 0);
    const manifest = written.length > 1 ? { parts: written, startedMs: txn.startedMs } : undefined;
    const decision = { succeeded: result.succeeded, revision: commitRevision(voted), participants, manifest };
    const recorded = txn.idempotency === null ? null : result;
    const command = { kind: 'txn_decide', id, decision, result: recorded } as const;
    const outcome = await inPhase('decide', home.group, [this.#transaction], (span) =>
      participant.release(home, command, { span, deadlineMs }),
    );
    // The decision may still commit under the next leader. Aborting the participants now could apply the transaction on
    // the home alone, so they keep their locks until recovery has found the outcome in the home's log.
    if (outcome.kind === 'unknown') return outcome;
    if (outcome.kind === 'resolved' && outcome.decision !== null) {
      finisher.commit(id, outcome.decision, this.#transaction.span);
      return result;
    }
    await this.#abort(id);
    return outcome.kind === 'rejected' ? outcome : LEADERSHIP_LOST;
  }

  /**
   * Aborts the attempt, and releases its locks. Resolves to true if the record was still pending, which proves that all
   * locks were held until now. Otherwise a new leader may have aborted the attempt while votes were being collected.
   * The votes then need not describe one instant, and no result that is based on them may be reported to the client.
   */
  async #abort(id: TxnId): Promise<boolean> {
    const { participant, finisher } = this.#services;
    for (const shard of this.#locked) finisher.abort(id, shard);
    const { home } = this.#transaction;
    const outcome = await inPhase('abort', home.group, [this.#transaction], (span) =>
      participant.release(home, { kind: 'txn_resolve', id }, { span }),
    );
    return outcome.kind === 'resolved' && outcome.wasPending;
  }
}
