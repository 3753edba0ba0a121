/**
 * Predicts what the unapplied end of a surviving log does to transactions. The recovery applies those entries, but its
 * preview must not, and after a restart they can include some that were committed long before.
 */
import { EntryKind, index, type Replica } from '../../../raft/index.ts';
import {
  type CommittedTxn,
  decodeCommand,
  type KvCommand,
  keysOfMembers,
  type MemberParts,
  splitter,
  type TxnId,
  txnName,
  writtenNames,
} from '../../storage/store/index.ts';

interface UnappliedPart {
  readonly id: TxnId;
  readonly index: number;
  readonly parts: MemberParts;
}

/** Assumes that every command takes effect. Finds nothing on a leader, whose shard is not forced. */
export function unappliedTransactions(replica: Replica): { prepared: UnappliedPart[]; commits: CommittedTxn[] } {
  const prepared = new Map<string, UnappliedPart>();
  const commits: CommittedTxn[] = [];
  const entries = replica.isLeader ? [] : replica.entriesFrom(index(replica.applied + 1), Number.POSITIVE_INFINITY);
  for (const entry of entries.filter(({ kind, data }) => kind === EntryKind.Command && data.length > 0)) {
    const decoded = decodeCommand(entry.data);
    if (!('command' in decoded)) continue;
    const { command } = decoded;
    if (command.kind === 'txn_begin' || command.kind === 'txn_prepare' || command.kind === 'txn_lock') {
      const id = 'id' in command ? command.id : { home: command.home, index: entry.index };
      const part = { id, index: entry.index, parts: 'parts' in command ? command.parts : [command.part] };
      if (keysOfMembers(part.parts).length > 0 && !prepared.has(txnName(id))) prepared.set(txnName(id), part);
    } else if (command.kind === 'txn_commit') {
      commits.push(assumedCommit(command, entry.index));
    } else if (command.kind === 'txn_decide' || command.kind === 'txn_finish' || command.kind === 'txn_resolve') {
      prepared.delete(txnName(command.id));
      const outcome = 'decision' in command ? command.decision : 'commit' in command ? command.commit : null;
      if (outcome !== null) commits.push({ ...outcome, id: command.id });
    }
  }
  return { prepared: [...prepared.values()], commits };
}

/** The branches of a shared commit are only chosen when its entry is applied. This assumes that all members succeed. */
function assumedCommit(command: Extract<KvCommand, { kind: 'txn_commit' }>, index: number): CommittedTxn {
  const { id, parts, votes, refuted } = command;
  const split = splitter(command);
  const written = parts.flatMap((txn, member) => {
    if (txn === null || refuted.some(([other]) => other === member)) return [];
    return split(txn, member).map(({ shard, part }) => {
      const vote = votes.find((each) => each.shard === shard);
      return { shard, index: vote?.index ?? index, keys: writtenNames(part.success), member };
    });
  });
  return {
    id,
    succeeded: [],
    revision: 0,
    manifest: { startedMs: 0, parts: written.filter(({ keys }) => keys.length > 0) },
  };
}
