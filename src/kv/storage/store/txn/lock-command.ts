/**
 * The `txn_lock` command: prepares a shared commit on a shard other than its home. It admits or declines each member by
 * itself, locks the keys of those admitted, and votes with the records of these keys. It cannot evaluate the members,
 * because each depends on the branches that the earlier ones take. See docs/design/transactions.md.
 *
 *   body := traits:u8 id max_value_bytes:u32 members
 */
import { LEVEL_3 } from '../../../../shardctrl/index.ts';
import type { KvRecord } from '../../../api/data/keys.ts';
import { lockHolderOf, lockValue } from '../../../api/data/leases.ts';
import { ByteWriter } from '../../../api/format/byte-writer.ts';
import { decodeCheckedRecord, expiresOf, leaseOf, revisionOf, versionOf } from '../../../api/format/record-codec.ts';
import { defineCommand } from '../commands/definition.ts';
import { KeyHandle } from '../commands/key-handle.ts';
import { protectsLocks } from '../commands/write.ts';
import { recordKey } from '../format/key-layout.ts';
import { readId, writeId } from '../format/txn-codec.ts';
import { distinctKeys, keysOfMembers, type LockKey, readNames } from '../format/txn-keys.ts';
import type { Declined, SharedVote, TxnId, Verdict, VotedRecord } from '../format/txn-types.ts';
import { readRecord } from '../state/record-table.ts';
import type { StoreState } from '../state/store-state.ts';
import type { Prepared } from '../state/txn-table.ts';
import { resultBytes } from './conclude.ts';
import { changesLog, obstacle } from './execute.ts';
import { DEFERRED, memberLoading, storedBytes, storedBytesCheck, TOO_LARGE } from './member-loading.ts';
import { membersOf } from './members.ts';
import { type Members, readMembers, traitsOfAll, writeMembers } from './part-codec.ts';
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
  /** Absent if the leader declined all members without a log entry. */
  readonly vote?: SharedVote;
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
    const { id, shift } = command;
    const prepared = state.txns.prepared(id);
    // A repeat must describe what the first entry has locked, even if more members could be admitted by now.
    if (prepared !== undefined) {
      const members = membersOf(prepared);
      const verdicts = members.parts.map((part) => (part === null ? DEFERRED : ADMITTED));
      return { kind: 'verdicts', verdicts, vote: voteOf(state, prepared, members) };
    }
    const verdicts = judge(state, command);
    const members = { shift, parts: command.parts.map((part, i) => (verdicts[i] === ADMITTED ? part : null)) };
    const keys = distinctKeys(keysOfMembers(command.parts).flatMap((own, i) => (verdicts[i] === ADMITTED ? own : [])));
    const locks = { index, clockMs: state.clockMs, keys };
    for (const { slot, key } of keys) {
      new KeyHandle(state, slot, key).removeIfExpired();
      state.recent.addKey('locked', key);
    }
    if (keys.length > 0)
      state.txns.lock(state.rows, { id, ...locks, part: writeMembers(new ByteWriter(), members).done() });
    return { kind: 'verdicts', verdicts, vote: voteOf(state, locks, members) };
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
    if (vote !== null)
      return charge(vote.failure?.reduce((sum, step) => sum + resultBytes(step), 0) ?? 0) ?? { kind: 'refuted', vote };
    const keys = keysOfMembers(parts)[i]!;
    const read = readNames(part);
    const added = keys.filter(({ name }) => !counted.has(name) && read.includes(name));
    // A vote does not show the home that a key belongs to a log. In a solo commit, this shard refuses the write itself.
    const blocked = obstacle(state, keys) ?? (changesLog(state, part) ? TOO_LARGE : null);
    const declined = blocked ?? charge(added.reduce((sum, { key }) => sum + storedBytes(state, key), 0));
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

function voteOf(
  state: StoreState,
  { index, clockMs, keys }: Pick<Prepared, 'index' | 'clockMs' | 'keys'>,
  { parts, shift }: Members,
): SharedVote {
  const read = new Set(parts.flatMap((part) => (part === null ? [] : readNames(part))));
  const recordOf = ({ key, name }: LockKey): VotedRecord => {
    const row = readRecord(state, key, recordKey(key));
    if (row === undefined) return [name];
    const { contentType = '', value } = read.has(name) ? decodeCheckedRecord(key, row) : unreadFields(state, key, row);
    return [
      name,
      revisionOf(row),
      versionOf(row),
      expiresOf(row),
      leaseOf(row) ?? '',
      contentType,
      value?.toString('base64') ?? '',
    ];
  };
  return {
    index,
    clockMs,
    shift,
    revision: state.revision,
    handoff: [...state.handoffs.vector],
    records: keys.map(recordOf),
  };
}
