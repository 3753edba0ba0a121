/**
 * One attempt to commit a single transaction across shards, in three commits. Each shard evaluates its own part, so that
 * stored values need not pass through the home's log. This serves transactions that are too wide or too large for a
 * shared commit, and all of them below feature level 3. Only this object ever proposes the attempt's decision, and only
 * once, so it may abort the participants whenever that did not happen.
 */

import type { GroupId } from '../../../raft/index.js';
import { type LogPosition, shardName } from '../../../shardctrl/index.js';
import { inSpan, type Span } from '../../api/telemetry/tracing.js';
import {
  type Blocked,
  commitRevision,
  conclude,
  emptyPart,
  positionsOf,
  type ShardPart,
  type TxnId,
  type Vote,
  type WrittenPart,
  writtenNames,
} from '../../storage/store/index.js';
import type { Finisher } from './finisher.js';
import { LEADERSHIP_LOST, type Participant, type Proposed } from './participant.js';
import type { Transaction } from './transaction.js';
import type { RemoteShards } from './txn-rpc.js';

/**
 * `parallel` locks all shards at once and fails on any conflict. `ordered` locks them in ascending order, which rules
 * out deadlock, and waits its turn on each.
 */
export type Locking = 'parallel' | 'ordered';

export interface CommitServices {
  readonly participant: Participant;
  readonly remote: RemoteShards;
  readonly finisher: Finisher;
}

/**
 * A begin or prepare with an unknown outcome may have taken locks, which recovery releases, but it cannot have
 * committed anything. Report it as a rejection, so that the router may retry even without an idempotency key.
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
  /** The other shards that may hold locks. */
  readonly #locked: GroupId[] = [];

  constructor(services: CommitServices, transaction: Transaction, parts: readonly ShardPart[], locking: Locking) {
    this.#services = services;
    this.#transaction = transaction;
    this.#parts = parts;
    this.#isOrdered = locking === 'ordered';
  }

  /** Creates the record. If the result is `begun`, call `complete` with its id. */
  async begin(): Promise<Proposed> {
    const { home, txn, deadlineMs } = this.#transaction;
    const parts = this.#parts;
    const at = parts.findIndex(({ shard }) => shard === home.group);
    if (at < 0) throw new Error('invariant: the home of a transaction has none of its keys');
    // Ordered locking must not lock the home before a lower shard. The id is needed first, so begin without keys.
    const part = this.#isOrdered && at > 0 ? emptyPart(txn) : parts[at]!.part;
    const command = { kind: 'txn_begin', home: home.group, part } as const;
    const result = await this.#phase('begin', home.group, (span) =>
      this.#services.participant.acquire(home, command, this.#isOrdered, { span, deadlineMs }),
    );
    if (result.kind === 'begun' && result.vote !== null) this.#votes.set(home.group, result.vote);
    return beforeDecision(result);
  }

  async complete(id: TxnId): Promise<Proposed> {
    const failure = await this.#prepareAll(id);
    if (failure === null && this.#transaction.mayDecide()) return this.#decide(id);
    await this.#abort(id);
    return failure ?? LEADERSHIP_LOST;
  }

  /** Returns null once every shard has voted, or else the result of one that did not. */
  async #prepareAll(id: TxnId): Promise<Proposed | null> {
    const parts = this.#parts.filter(({ shard }) => !this.#votes.has(shard));
    for (const step of this.#isOrdered ? parts.map((part) => [part]) : [parts]) {
      const results = await Promise.all(step.map((part) => this.#prepare(id, part)));
      const failures = results.filter(({ kind }) => kind !== 'voted');
      // A lock conflict makes the coordinator try again with ordered locking. If another shard failed for a different
      // reason, that attempt would fail too, so the other reason takes precedence.
      if (failures.length > 0) return failures.find((result) => !isBlocked(result, 'locked')) ?? failures[0]!;
    }
    return null;
  }

  async #prepare(id: TxnId, { shard, part }: ShardPart): Promise<Proposed> {
    const { participant, remote } = this.#services;
    const { home } = this.#transaction;
    const command = { kind: 'txn_prepare', id, part } as const;
    const isHome = shard === home.group;
    const mayWait = this.#isOrdered;
    const result = await this.#phase('prepare', shard, (span) =>
      isHome ? participant.acquire(home, command, mayWait, { span }) : remote.send(shard, command, mayWait, span),
    );
    if (result.kind === 'voted') this.#votes.set(shard, result);
    // A prepare that got no response may have been applied, so that shard is sent an abort as well.
    if (!isHome && (result.kind === 'voted' || isBlocked(result, 'unreachable'))) this.#locked.push(shard);
    return result.kind === 'blocked' ? { ...result, shard } : beforeDecision(result);
  }

  async #decide(id: TxnId): Promise<Proposed> {
    const { participant, finisher } = this.#services;
    const { home, txn, deadlineMs } = this.#transaction;
    const parts = this.#parts;
    if (this.#votes.size !== parts.length) throw new Error('invariant: a transaction is decided without all votes');
    const voted = parts.map((part) => ({ ...part, vote: this.#votes.get(part.shard)! }));
    const others = voted.filter(({ shard }) => shard !== home.group);
    const participants = others.map(({ shard, vote }): LogPosition => [shard, vote.index]);
    const result = conclude(txn, voted, positionsOf(others.map(({ shard, vote }) => ({ shard, ...vote }))));
    if (result.kind !== 'committed') return (await this.#abort(id)) ? result : LEADERSHIP_LOST;

    const written = voted.flatMap((part) => writtenPart(part, result.succeeded));
    const manifest = written.length > 1 ? { startedMs: txn.startedMs, parts: written } : undefined;
    const decision = { succeeded: result.succeeded, revision: commitRevision(voted), participants, manifest };
    const recorded = txn.idempotency === null ? null : result;
    const command = { kind: 'txn_decide', id, decision, result: recorded } as const;
    const outcome = await this.#phase('decide', home.group, (span) =>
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
   * Releases all locks. Resolves to true if the record was still pending. Otherwise a new leader may have aborted the
   * attempt while it collected votes, which then need not describe one instant and must not be reported to the client.
   */
  async #abort(id: TxnId): Promise<boolean> {
    const { participant, finisher } = this.#services;
    for (const shard of this.#locked) finisher.abort(id, shard);
    const { home } = this.#transaction;
    const outcome = await this.#phase('abort', home.group, (span) =>
      participant.release(home, { kind: 'txn_resolve', id }, { span }),
    );
    return outcome.kind === 'resolved' && outcome.wasPending;
  }

  #phase(name: string, shard: GroupId, run: (span: Span | undefined) => Promise<Proposed>): Promise<Proposed> {
    return inSpan(this.#transaction.span?.child(`txn ${name}`, { 'quorate.shard': shardName(shard) }), run);
  }
}

/** Returns nothing for a part that only compares or reads. */
function writtenPart({ shard, part, vote }: ShardPart & { readonly vote: Vote }, succeeded: boolean): WrittenPart[] {
  const keys = writtenNames(succeeded ? part.success : part.failure);
  return keys.length === 0 ? [] : [{ shard, index: vote.index, keys }];
}
