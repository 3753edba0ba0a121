/**
 * The `txn_commit` command: the commit point of a shared commit, in the log of its home. It runs the members in order,
 * on the home's own keys and on the records that the other shards have locked. It writes the home's keys, and stores the
 * branches that the other shards have to replay. See docs/design/transactions.md.
 *
 *   body   := traits:u8 id term:f64 members list(vote) list(member:u16 length:u32 json)
 *   vote   := position clock_ms:f64 revision:f64 shift list(position) list(record)
 *   record := key revision:f64 [version:f64 expires_ms:f64 lease:text type:text length:u32 value]    -- 0: missing
 *   text   := length:u16 bytes
 */
import type { ByteReader } from '../../../../raft/byte-reader.ts';
import type { GroupId } from '../../../../raft/index.ts';
import { LEVEL_3, type LogPosition } from '../../../../shardctrl/index.ts';
import type { KvRecord } from '../../../api/data/keys.ts';
import type { ByteWriter } from '../../../api/format/byte-writer.ts';
import { MAX_TXN_RESULT_BYTES } from '../../../api/limits/cluster-limits.ts';
import { applyWrite } from '../commands/apply-write.ts';
import { defineCommand } from '../commands/definition.ts';
import { readList, readPosition, writeList, writePosition } from '../format/command-fields.ts';
import { readId, writeId, writeName } from '../format/txn-codec.ts';
import { keysOfMembers, lockName, writtenNames } from '../format/txn-keys.ts';
import type {
  Committed,
  Decision,
  Declined,
  SharedVote,
  TxnId,
  TxnPart,
  VotedRecord,
  WrittenPart,
} from '../format/txn-types.ts';
import type { StoreState } from '../state/store-state.ts';
import { conclude, positionsOf, resultBytes } from './conclude.ts';
import { DetachedKey, type DetachedRecords } from './detached-keys.ts';
import { evaluate, type NotAdmitted, newEntriesOf, obstacle, remember, replay, write } from './execute.ts';
import { readResult } from './home-commands.ts';
import { DEFERRED, memberLoading, storedBytesCheck } from './member-loading.ts';
import { shiftPart } from './members.ts';
import { type Members, readMembers, readShift, writeMembers, writeShift } from './part-codec.ts';
import { recordingObstacle } from './refute.ts';
import { split } from './split.ts';

export type ShardVote = SharedVote & { readonly shard: GroupId };

/** `parts` are whole transactions. A put on another shard needs its value only if a member reads that key. */
interface CommitCommand extends Members {
  readonly kind: 'txn_commit';
  /** Those of the home's parts only: a home that is full may still coordinate puts on other shards. */
  readonly traits: number;
  readonly id: TxnId;
  /** The home's Raft term when the attempt began. */
  readonly term: number;
  readonly votes: readonly ShardVote[];
  /** The results of the members that another shard has refuted. They are only recorded for retries. */
  readonly refuted: readonly (readonly [member: number, result: Committed])[];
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
  results: ['decided'],
  hasTraits: true,
  write(writer, command) {
    const { traits, id, term, votes, refuted } = command;
    writeMembers(writeId(writer.u8(traits), id).f64(term), command);
    writeList(writer, votes, (vote) => writeVote(writer, vote));
    writeList(writer, refuted, ([member, result]) => writer.u16(member).bytes32(Buffer.from(JSON.stringify(result))));
  },
  read: (reader) => ({
    traits: reader.u8('traits'),
    id: readId(reader, 'shared'),
    term: reader.count('term'),
    ...readMembers(reader),
    votes: readList(reader, () => readVote(reader)),
    refuted: readList(reader, () => [reader.u16('member'), readResult(reader.bytes32('result'))] as const),
  }),
  ...memberLoading((_, { parts }: CommitCommand) => parts),
  apply(state, command, index, term) {
    // The leader of a later term does not know the attempt, and tells a participant that asks that it has aborted. The
    // coordinator's node may since have been elected again, with votes whose locks are gone.
    if (term !== command.term) return { kind: 'decided', results: command.parts.map(() => DEFERRED), decision: null };
    return new Execution(state, command, index).run();
  },
});

class Execution {
  readonly #state: StoreState;
  readonly #command: CommitCommand;
  readonly #index: number;
  readonly #votes: ReadonlyMap<GroupId, ShardVote>;
  /** The shard of each key in the votes. All other keys must be the home's. */
  readonly #owners = new Map<string, GroupId>();
  /** The records in the votes, with the writes of the members so far. */
  readonly #copies: DetachedRecords = new Map();
  /** The revision of the first member. It exceeds every counter, and so the revision of every key. */
  readonly #revision: number;
  readonly #branches: (boolean | null)[];
  readonly #written: WrittenPart[] = [];

  constructor(state: StoreState, command: CommitCommand, index: number) {
    const { votes, parts } = command;
    this.#state = state;
    this.#command = command;
    this.#index = index;
    this.#votes = new Map(votes.map((vote) => [vote.shard, vote]));
    this.#revision = Math.max(state.revision, ...votes.map(({ revision }) => revision)) + 1;
    this.#branches = parts.map(() => null);
    for (const { shard, records } of votes) {
      for (const record of records) {
        this.#owners.set(record[0], shard);
        this.#copies.set(record[0], toRecord(record));
      }
    }
  }

  run(): Decided {
    const state = this.#state;
    const { parts } = this.#command;
    const refuted = new Map(this.#command.refuted);
    const unloaded = storedBytesCheck(state, parts);
    let returnedBytes = 0;
    const results = parts.map((txn, member): MemberResult => {
      if (txn === null || returnedBytes > MAX_TXN_RESULT_BYTES) return DEFERRED;
      const anchor = keysOfMembers(parts)[member]![0]!;
      // The record comes first, because a request's own commit makes the comparisons of its retry false. It may stem
      // from an earlier member of this entry.
      const replayed = replay(state, txn, anchor);
      if (replayed !== null) return replayed;
      const known = refuted.get(member);
      const result = known
        ? (recordingObstacle(state, txn, anchor) ?? known)
        : (unloaded[member] ?? this.#execute(txn, member));
      if (result.kind !== 'committed') return result;
      remember(state, txn, anchor, result);
      if (!known) for (const step of result.results) returnedBytes += resultBytes(step);
      return result;
    });
    return { kind: 'decided', results, decision: this.#storeDecision() };
  }

  #execute(txn: TxnPart, member: number): MemberResult {
    const state = this.#state;
    const { id, shift } = this.#command;
    const keys = keysOfMembers(this.#command.parts)[member]!;
    // The anchor must be served in any case, because the idempotency record and the decision are stored with it.
    const local = keys.filter(({ name }, i) => i === 0 || !this.#owners.has(name));
    const blocked = obstacle(state, local) ?? obstacle(state, newEntriesOf(state, txn));
    if (blocked !== null) return blocked;
    const parts = split(txn, id.home, (key) => this.#owners.get(lockName(key)) ?? id.home).map(({ shard, part }) => {
      const remote = this.#votes.get(shard);
      const shifted = shiftPart(part, remote?.shift ?? shift);
      const vote = evaluate(state, shifted, (remote ?? state).clockMs, remote && this.#copies);
      return { shard, part, shifted, remote, vote };
    });
    const revision = this.#revision + member;
    const result = conclude(
      txn,
      parts,
      positionsOf(parts.flatMap(({ remote }) => remote ?? [])),
      revision,
      state.level,
    );
    if (result.kind !== 'committed') return result;
    this.#branches[member] = result.succeeded;
    for (const { shard, shifted, remote } of parts) {
      const ops = result.succeeded ? shifted.success : shifted.failure;
      if (remote === undefined) write(state, { ops, revision }, state.clockMs);
      else
        for (const op of ops)
          if (op.kind !== 'get') applyWrite(new DetachedKey(this.#copies, op.key, remote.clockMs, revision), op);
      const keys = writtenNames(ops);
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
    const manifest = shards.size > 1 ? { startedMs: 0, parts: this.#written } : undefined;
    const decision = { succeeded: this.#branches, revision: this.#revision, participants, manifest };
    if (manifest !== undefined) history.append({ kind: 'committed', txn: { ...decision, id } });
    // Any served slot keeps the home from retiring while it has the decision.
    const anchorSlot = keysOfMembers(parts)[this.#written[0]!.member!]![0]!.slot;
    return txns.putRecord(rows, { id, decision, anchorSlot }).decision;
  }
}

function toRecord(record: VotedRecord): KvRecord | null {
  if (record.length === 1) return null;
  const [, revision, version, expiresMs, lease, contentType, base64] = record;
  return { value: Buffer.from(base64, 'base64'), contentType, revision, version, expiresMs, lease: lease || undefined };
}

function writeVote(writer: ByteWriter, { shard, index, clockMs, revision, shift, handoff, records }: ShardVote): void {
  writeShift(writePosition(writer, [shard, index]).f64(clockMs).f64(revision), shift);
  writeList(writer, handoff, (position) => writePosition(writer, position));
  writeList(writer, records, (voted) => {
    const record = toRecord(voted);
    writeName(writer, voted[0]).f64(record?.revision ?? 0);
    if (record === null) return;
    writeName(writer.f64(record.version).f64(record.expiresMs), record.lease ?? '');
    writer.bytes16(Buffer.from(record.contentType)).bytes32(record.value);
  });
}

const readVote = (reader: ByteReader): ShardVote => ({
  shard: reader.count('shard'),
  index: reader.count('index'),
  clockMs: reader.count('clock'),
  revision: reader.count('revision'),
  shift: readShift(reader),
  handoff: readList(reader, () => readPosition(reader)),
  records: readList(reader, (): VotedRecord => {
    const name = reader.latin1('key');
    const revision = reader.count('revision');
    if (revision === 0) return [name];
    const [version, expiresMs, lease] = [reader.count('version'), reader.count('expiry'), reader.latin1('lease')];
    return [
      name,
      revision,
      version,
      expiresMs,
      lease,
      reader.bytes16('type').toString(),
      reader.bytes32('value').toString('base64'),
    ];
  }),
});
