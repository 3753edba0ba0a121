/**
 * The `txn_lock` command: prepares a shared commit on a shard other than its home. It admits or declines each member by
 * itself, and locks the keys of those admitted. A member that has its keys to itself is evaluated here. One that shares
 * a key depends on the branches that earlier members take, so the vote has the records of its keys instead, and the home
 * evaluates it. See docs/design/transactions.md.
 *
 *   body := traits:u8 id max_value_bytes:u32 members
 */
import { LEVEL_3, LEVEL_6 } from '../../../../shardctrl/index.ts';
import type { KvRecord } from '../../../api/data/keys.ts';
import { lockHolderOf, lockValue } from '../../../api/data/leases.ts';
import { ByteWriter } from '../../../api/format/byte-writer.ts';
import { decodeCheckedRecord, expiresOf, leaseOf, revisionOf, versionOf } from '../../../api/format/record-codec.ts';
import { defineCommand } from '../commands/definition.ts';
import { protectsLocks } from '../commands/write.ts';
import { readId, writeId } from '../format/txn-codec.ts';
import {
  distinctKeys,
  keysOf,
  keysOfMember,
  keysOfMembers,
  type LockKey,
  readKeysOf,
  rowKeyOf,
} from '../format/txn-keys.ts';
import type { Declined, MemberVote, SharedVote, TxnId, Verdict, VotedRecord } from '../format/txn-types.ts';
import { readRecord } from '../state/record-table.ts';
import type { StoreState } from '../state/store-state.ts';
import type { Prepared } from '../state/txn-table.ts';
import { resultsBytes } from './conclude.ts';
import { changesLog, evaluate, obstacle, openKey } from './execute.ts';
import { DEFERRED, memberLoading, storedBytes, storedBytesCheck, TOO_LARGE } from './member-loading.ts';
import { membersOf, shiftPart } from './members.ts';
import { type Members, readMembers, traitsOfAll, writeMembers } from './part-codec.ts';
import { lock } from './participant-commands.ts';
import { refute } from './refute.ts';

interface LockCommand extends Members {
  readonly kind: 'txn_lock';
  readonly id: TxnId;
  /** Limit on the values in the result, which pass through the home's log. */
  readonly maxValueBytes: number;
}

interface Verdicts {
  readonly kind: 'verdicts';
  /** By member. */
  readonly verdicts: readonly Verdict[];
  /** Absent if the leader declined all members without a log entry, and on a replica that does not respond. */
  readonly vote?: SharedVote | undefined;
}

/** If fewer members of a size fit into one vote, solo commits in parallel are faster than shared commits in turn. */
const MIN_READERS = 16;
const ADMITTED: Verdict = { kind: 'admitted' };

export const txnLock = defineCommand<LockCommand, Verdicts>({
  kind: 'txn_lock',
  tag: 53,
  level: LEVEL_3,
  results: ['verdicts'],
  hasTraits: true,
  write: (writer, command) =>
    writeMembers(writeId(writer.u8(traitsOfAll(command.parts)), command.id).u32(command.maxValueBytes), command),
  read(reader) {
    reader.u8('traits');
    return { id: readId(reader, 'shared'), maxValueBytes: reader.u32('limit'), ...readMembers(reader) };
  },
  ...memberLoading(({ txns }, { id, parts }: LockCommand) => {
    const prepared = txns.prepared(id);
    return prepared === undefined ? parts : membersOf(prepared).parts;
  }),
  apply(state, command, index) {
    const { id, shift, maxValueBytes } = command;
    let prepared = state.txns.prepared(id);
    // A repeat must describe what the first entry has locked, even if more members could be admitted by now.
    const verdicts = prepared
      ? membersOf(prepared).parts.map((part) => (part ? ADMITTED : DEFERRED))
      : judge(state, command);
    if (prepared === undefined) {
      const members = { shift, parts: command.parts.map((part, i) => (verdicts[i] === ADMITTED ? part : null)) };
      const keys = keysOfMembers(members.parts);
      for (const key of keys) openKey(state, key).removeIfExpired();
      prepared = { id, index, clockMs: state.clockMs, keys, part: writeMembers(new ByteWriter(), members).done() };
      lock(state, prepared, members);
    }
    return { kind: 'verdicts', verdicts, vote: state.isAwaited ? voteOf(state, prepared, maxValueBytes) : undefined };
  },
});

function judge(state: StoreState, { parts, maxValueBytes }: LockCommand): Verdict[] {
  const unloaded = storedBytesCheck(state, parts);
  const counted = new Set<string>();
  let totalBytes = 0;
  const charge = (bytes: number): Declined | null => {
    if (totalBytes + bytes > maxValueBytes) return bytes > maxValueBytes / MIN_READERS ? TOO_LARGE : DEFERRED;
    totalBytes += bytes;
    return null;
  };
  return parts.map((part, i) => {
    if (part === null || unloaded[i]) return unloaded[i] ?? DEFERRED;
    const vote = part.hasWholeFailure ? refute(state, part) : null;
    if (vote !== null) return charge(resultsBytes(vote.failure)) ?? { kind: 'refuted', vote };
    const keys = keysOf(part);
    const added = distinctKeys(readKeysOf(part)).filter(({ name }) => !counted.has(name));
    // A vote does not show the home that a key belongs to a log. In a solo commit, this shard refuses the write itself.
    const blocked = obstacle(state, keys) ?? (changesLog(state, part) ? TOO_LARGE : null);
    const declined = blocked ?? charge(added.reduce((sum, key) => sum + storedBytes(state, key), 0));
    if (declined === null) for (const { name } of added) counted.add(name);
    return declined ?? ADMITTED;
  });
}

/**
 * A vote leaves out the values that no member reads. But the home must refuse a write to a held lock, which it recognizes
 * by its value. So a lock is voted with a value that lacks only the holder's description, which can be long.
 */
function unreadFields(state: StoreState, key: Buffer, row: Buffer): Partial<KvRecord> {
  const lease = leaseOf(row);
  if (lease === undefined || !protectsLocks(state)) return {};
  const isLock = lockHolderOf(decodeCheckedRecord(key, row).value, lease) !== null;
  return isLock ? { value: Buffer.from(lockValue(lease, '')) } : {};
}

function voteOf(state: StoreState, prepared: Prepared, maxValueBytes: number): SharedVote {
  const { index, clockMs, keys } = prepared;
  const { parts, shift } = membersOf(prepared);
  const users = new Map<string, number>();
  for (const part of parts) for (const { name } of keysOfMember(part)) users.set(name, (users.get(name) ?? 0) + 1);
  // A home below level 6 takes only records. A record is also smaller than the results of many gets of it.
  let spareBytes = state.level >= LEVEL_6 ? maxValueBytes : -1;
  const evaluations = parts.map((part): MemberVote | null => {
    if (part === null || spareBytes < 0 || keysOf(part).some(({ name }) => users.get(name)! > 1)) return null;
    const { holds, success, failure, revision } = evaluate(state, shiftPart(part, shift), clockMs);
    const isTooLarge = failure === null || (holds && success === null);
    spareBytes -= isTooLarge ? Infinity : resultsBytes(success) + resultsBytes(failure);
    if (spareBytes < 0) return null;
    for (const { name } of keysOf(part)) users.delete(name);
    return { holds, success, failure, revision, slots: keysOf(part).map(({ slot }) => slot) };
  });
  const read = new Set(
    parts.flatMap((part, i) => (part && !evaluations[i] ? readKeysOf(part) : [])).map(({ name }) => name),
  );
  const recordOf = (locked: LockKey): VotedRecord => {
    const { key, name } = locked;
    const row = readRecord(state, key, rowKeyOf(locked));
    if (row === undefined) return [name];
    const { contentType = '', value } = read.has(name) ? decodeCheckedRecord(key, row) : unreadFields(state, key, row);
    const base64 = value?.toString('base64') ?? '';
    return [name, revisionOf(row), versionOf(row), expiresOf(row), leaseOf(row) ?? '', contentType, base64];
  };
  const records = keys.filter(({ name }) => users.has(name)).map(recordOf);
  const json = records.length < keys.length ? Buffer.from(JSON.stringify(evaluations)) : undefined;
  const handoff = [...state.handoffs.vector];
  return { index, clockMs, shift, revision: state.revision, handoff, records, evaluations: json };
}
