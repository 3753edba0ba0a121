/**
 * The `txn_commit` command: the commit point of a shared commit, in the log of its home. It runs the members in order,
 * on the home's own keys and on the votes of the other shards. It writes the home's keys, and stores the branches that
 * the other shards have to replay. See docs/design/transactions.md.
 *
 *   body := traits:u8 id term:f64 members votes    -- see vote-codec.ts
 */
import { LEVEL_3, LEVEL_6, type LogPosition } from '../../../../shardctrl/index.ts';
import { MAX_TXN_RESULT_BYTES } from '../../../api/limits/cluster-limits.ts';
import { defineCommand } from '../commands/definition.ts';
import { readId, writeId } from '../format/txn-codec.ts';
import { keysOf, keysOfMember, writtenNames } from '../format/txn-keys.ts';
import type { Decision, Declined, PartialEvaluation, TxnId, TxnPart, WrittenPart } from '../format/txn-types.ts';
import { evaluationsOf, readVotes, toRecord, type Votes, writeVotes } from '../format/vote-codec.ts';
import type { StoreState } from '../state/store-state.ts';
import { allHold, conclude, positionsOf, resultsBytes } from './conclude.ts';
import type { DetachedRecords } from './detached-keys.ts';
import { Execution, type NotAdmitted, newEntriesOf, obstacle, remember, replay } from './execute.ts';
import { DEFERRED, memberLoading, storedBytesCheck } from './member-loading.ts';
import { shiftPart } from './members.ts';
import { type Members, readMembers, writeMembers } from './part-codec.ts';
import { recordingObstacle } from './refute.ts';
import { type ShardPart, split } from './split.ts';

/** `parts` are whole transactions. A put on another shard needs its value only if a member reads that key. */
interface CommitCommand extends Members, Votes {
  readonly kind: 'txn_commit';
  /** Those of the home's parts only: a home that is full may still coordinate puts on other shards. */
  readonly traits: number;
  readonly id: TxnId;
  /** The home's Raft term when the attempt began. */
  readonly term: number;
}

type MemberResult = NotAdmitted | Declined;

interface Decided {
  readonly kind: 'decided';
  /** By member. */
  readonly results: readonly MemberResult[];
  /** Null if no other shard has anything to write. A shard that is not among its participants only has to unlock. */
  readonly decision: Decision | null;
}

export const txnCommit = defineCommand<CommitCommand, Decided>({
  kind: 'txn_commit',
  tag: 54,
  level: LEVEL_3,
  extension: { level: LEVEL_6, isUsedBy: ({ votes }) => votes.some(({ evaluations }) => evaluations) },
  results: ['decided'],
  hasTraits: true,
  write(writer, command) {
    writeMembers(writeId(writer.u8(command.traits), command.id).f64(command.term), command);
    writeVotes(writer, command);
  },
  read(reader) {
    const [traits, id, term] = [reader.u8('traits'), readId(reader, 'shared'), reader.count('term')];
    return { traits, id, term, ...readMembers(reader), ...readVotes(reader) };
  },
  ...memberLoading((_, { parts }: CommitCommand) => parts),
  apply(state, command, index, term) {
    // The leader of a later term does not know the attempt, and tells a participant that asks that it has aborted. The
    // coordinator's node may since have been elected again, with votes whose locks are gone.
    if (term !== command.term) return { kind: 'decided', results: command.parts.map(() => DEFERRED), decision: null };
    return new SharedExecution(state, command, index).run();
  },
});

/** Returns a function that divides a member among the shards that have voted for its keys. The others are the home's. */
export function splitter({ id, votes }: CommitCommand): (txn: TxnPart, member: number) => ShardPart[] {
  const owners = new Map(votes.flatMap(({ shard, records }) => records.map(([name]) => [name, shard])));
  return (txn, member) =>
    split(txn, id.home, ({ name, slot }) => {
      const evaluator = votes.find((vote) => evaluationsOf(vote)[member]?.slots.includes(slot));
      return evaluator?.shard ?? owners.get(name) ?? id.home;
    });
}

class SharedExecution {
  readonly #state: StoreState;
  readonly #command: CommitCommand;
  readonly #index: number;
  readonly #split: ReturnType<typeof splitter>;
  /** The records in the votes, with the writes of the members so far. */
  readonly #copies: DetachedRecords;
  /** The revision of the first member. It exceeds every counter, and so the revision of every key. */
  readonly #revision: number;
  readonly #branches: (boolean | null)[];
  readonly #written: WrittenPart[] = [];
  #returnedBytes = 0;

  constructor(state: StoreState, command: CommitCommand, index: number) {
    const { votes, parts } = command;
    this.#state = state;
    this.#command = command;
    this.#index = index;
    this.#split = splitter(command);
    this.#copies = new Map(votes.flatMap(({ records }) => records.map((record) => [record[0], toRecord(record)])));
    this.#revision = Math.max(state.revision, ...votes.map(({ revision }) => revision)) + 1;
    this.#branches = parts.map(() => null);
  }

  run(): Decided {
    const state = this.#state;
    const { parts, refuted } = this.#command;
    const unloaded = storedBytesCheck(state, parts);
    const results = parts.map((txn, member): MemberResult => {
      if (txn === null || this.#returnedBytes > MAX_TXN_RESULT_BYTES) return DEFERRED;
      const anchor = keysOf(txn)[0]!;
      // The record comes first, because a request's own commit makes the comparisons of its retry false. It may stem
      // from an earlier member of this entry.
      const replayed = replay(state, txn, anchor);
      if (replayed !== null) return replayed;
      const known = refuted.find(([other]) => other === member)?.[1];
      const result = known
        ? (recordingObstacle(state, txn, anchor) ?? known)
        : (unloaded[member] ?? this.#execute(txn, member));
      if (result.kind === 'committed') remember(state, txn, anchor, result);
      return result;
    });
    return { kind: 'decided', results, decision: this.#storeDecision() };
  }

  #execute(txn: TxnPart, member: number): MemberResult {
    const state = this.#state;
    const { id, shift, votes } = this.#command;
    const divided = this.#split(txn, member);
    const local = keysOfMember(divided.find(({ shard }) => shard === id.home)?.part ?? null);
    // The anchor must be served in any case, because the idempotency record and the decision are stored with it.
    const blocked = obstacle(state, [keysOf(txn)[0]!, ...local]) ?? obstacle(state, newEntriesOf(state, txn));
    if (blocked !== null) return blocked;
    const parts = divided.map(({ shard, part }) => {
      const remote = votes.find((vote) => vote.shard === shard);
      const voted = remote && evaluationsOf(remote)[member];
      const shifted = voted ? part : shiftPart(part, remote?.shift ?? shift);
      const execution = voted ? null : new Execution(state, shifted, (remote ?? state).clockMs, remote && this.#copies);
      const vote: PartialEvaluation = voted ?? { holds: execution!.holds(), success: null, failure: null, revision: 0 };
      return { shard, part, shifted, remote, execution, vote };
    });
    const branch = allHold(txn, parts) ? 'success' : 'failure';
    const needsResults = state.isAwaited || txn.idempotency !== null;
    for (const { execution, shifted, vote } of parts)
      if (execution) vote[branch] = execution.run(shifted[branch], needsResults);
    const positions = needsResults ? positionsOf(parts.flatMap(({ remote }) => remote ?? [])) : [];
    const revision = this.#revision + member;
    const result = conclude(txn, parts, positions, revision, state.level, needsResults);
    if (result.kind !== 'committed') return result;
    this.#branches[member] = result.succeeded;
    for (const { shard, shifted, remote, execution, vote } of parts) {
      execution?.store({ ops: shifted[branch], revision });
      this.#returnedBytes += resultsBytes(vote[branch]);
      const keys = writtenNames(shifted[branch]);
      if (keys.length > 0) this.#written.push({ shard, index: remote?.index ?? this.#index, keys, member });
    }
    return result;
  }

  #storeDecision(): Decision | null {
    const { txns, rows, history } = this.#state;
    const { id, parts, votes } = this.#command;
    const shards = new Set(this.#written.map(({ shard }) => shard));
    const participants = votes
      .filter(({ shard }) => shards.has(shard))
      .map(({ shard, index }): LogPosition => [shard, index]);
    if (participants.length === 0) return null;
    const manifest = shards.size > 1 ? { parts: this.#written, startedMs: 0 } : undefined;
    const decision = { succeeded: this.#branches, revision: this.#revision, participants, manifest };
    if (manifest !== undefined) history.append({ kind: 'committed', txn: { ...decision, id } });
    // Any served slot keeps the home from retiring while it has the decision.
    const anchorSlot = keysOf(parts[this.#written[0]!.member!]!)[0]!.slot;
    return txns.putRecord(rows, { id, decision, anchorSlot }).decision;
  }
}
