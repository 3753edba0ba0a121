/**
 * Predicts what the unapplied end of a surviving log does to transactions. The recovery applies those entries, but its
 * preview must not, and after a restart they can include some that were committed long before.
 */
import { EntryKind, index, type Replica } from '../../../raft/index.js';
import { shardName } from '../../../shardctrl/index.js';
import { type CommittedTxn, decodeCommand, keysOf, type TxnId, type TxnPart } from '../../storage/store/index.js';

interface UnappliedPart {
  readonly id: TxnId;
  readonly index: number;
  readonly part: TxnPart;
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
    if (command.kind === 'txn_begin' || command.kind === 'txn_prepare') {
      const id = 'id' in command ? command.id : { home: command.home, index: entry.index };
      const part = { id, index: entry.index, part: command.part };
      if (keysOf(command.part).length > 0 && !prepared.has(nameOf(id))) prepared.set(nameOf(id), part);
    } else if (command.kind === 'txn_decide' || command.kind === 'txn_finish' || command.kind === 'txn_resolve') {
      prepared.delete(nameOf(command.id));
      const outcome = 'decision' in command ? command.decision : 'commit' in command ? command.commit : null;
      if (outcome !== null) commits.push({ ...outcome, id: command.id });
    }
  }
  return { prepared: [...prepared.values()], commits };
}

export const nameOf = ({ home, index }: TxnId): string => `${shardName(home)}/${index}`;
