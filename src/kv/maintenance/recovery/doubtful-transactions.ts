/**
 * Decides what happens to the transactions whose atomicity depends on lost log entries. One that any surviving log has
 * committed is completed wherever its part is still prepared, and reported if a part is gone. Ordinary transaction
 * recovery aborts the others.
 */
import type { GroupId } from '../../../raft/index.ts';
import { includesSlots, shardName } from '../../../shardctrl/index.ts';
import type { RecoveryView } from '../../api/index.ts';
import { encodedKey } from '../../api/text/key-json.ts';
import { type CommittedTxn, type KvCommand, type TxnId, txnName, type WrittenPart } from '../../storage/store/index.ts';
import type { CommitEvidence } from './commit-evidence.ts';
import type { Ownership, Shard } from './ownership.ts';

type Finding = RecoveryView['transactions'][number];

export interface TransactionPlan {
  readonly findings: readonly Finding[];
  /** False if transactions that are applied in part may be missing from `findings`. */
  readonly isComplete: boolean;
  /** The commands that write the remaining parts of committed transactions. */
  readonly finishes: readonly { readonly shard: GroupId; readonly command: KvCommand }[];
}

const keysOf = (parts: readonly Pick<WrittenPart, 'keys'>[]): Finding['keys'] =>
  parts.flatMap(({ keys }) => keys.map((key) => encodedKey(Buffer.from(key, 'latin1'))));

/** Groups parts by the name of their transaction. Each member of a shared commit is a transaction of its own. */
function byTransaction<Part extends Pick<WrittenPart, 'member'>>(parts: readonly Part[], idOf: (part: Part) => TxnId) {
  return Map.groupBy(parts, (part) => txnName(idOf(part)) + (part.member === undefined ? '' : `#${part.member}`));
}

export function planTransactions(
  shards: readonly Shard[],
  { slots }: Ownership,
  { scans, isComplete, settled, retired }: CommitEvidence,
): TransactionPlan {
  const byGroup = new Map(shards.map((shard) => [shard.group, shard]));
  const prepared = shards.flatMap(({ group, prepared }) => prepared.map((part) => ({ ...part, shard: group })));
  const preparedAt = new Map(prepared.map((part) => [`${part.shard}@${part.index}#${part.member}`, part]));
  const applied = new Set(
    [...scans].flatMap(([shard, { commits }]) => commits.map(({ id }) => `${shard} ${txnName(id)}`)),
  );
  const decided = shards.flatMap(({ records }) =>
    records.flatMap(({ id, decision }) => (decision === null ? [] : { ...decision, id })),
  );
  const committed = new Map<string, CommittedTxn>(
    [...decided, ...[...scans.values()].flatMap(({ commits }) => commits)].map((txn) => [txnName(txn.id), txn]),
  );

  function stateOf({ id, manifest }: CommittedTxn, { shard, index, keys, member }: WrittenPart) {
    if (applied.has(`${shard} ${txnName(id)}`)) return 'applied';
    const part = preparedAt.get(`${shard}@${index}#${member}`);
    // A surviving log can end in entries that its group had overwritten, so the position alone identifies no part.
    const isSame = part !== undefined && txnName(part.id) === txnName(id) && part.startedMs === manifest?.startedMs;
    if (isSame && keys.every((key) => part.keys.includes(key))) {
      return includesSlots(slots.get(shard)!, part.slots) ? 'prepared' : 'lost';
    }
    const isOld = retired.includes(shard) || index <= (scans.get(shard)?.after ?? 0);
    // The scans omit a commit that all of its shards have settled, although its home may still have the record.
    const isOmitted = manifest?.parts.every((each) => each.index <= (settled.get(each.shard) ?? 0)) === true;
    return isOld || isOmitted ? 'applied' : 'lost';
  }

  const findings: Finding[] = [];
  const finishes: TransactionPlan['finishes'][number][] = [];
  const isIntact = (shard: GroupId): boolean => byGroup.get(shard)?.state === 'intact';
  for (const txn of committed.values()) {
    const { id, succeeded, revision, manifest } = txn;
    const written = manifest?.parts ?? [];
    const remaining = written.filter((part) => stateOf(txn, part) === 'prepared');
    for (const [shard, index] of new Map(remaining.map((part) => [part.shard, part.index]))) {
      const commit = { prepareIndex: index, succeeded, revision, manifest };
      finishes.push({ shard, command: { kind: 'txn_finish', id, commit } });
    }
    for (const [name, parts] of byTransaction(written, () => id)) {
      const lost = parts.filter((part) => stateOf(txn, part) === 'lost').map(({ shard }) => shardName(shard));
      const report = (detail: string) => findings.push({ id: name, outcome: 'committed', detail, keys: keysOf(parts) });
      if (lost.length > 0) report(`its writes on ${lost.join(', ')} are lost`);
      else if (remaining.some(({ shard }) => shard === id.home))
        report('it is whole, but a retry would apply it again');
    }
  }

  // The commit may have left no evidence: on a shard without a survivor, or in a history that has been trimmed since.
  const undecided = prepared.filter(({ id }) => !committed.has(txnName(id)));
  for (const [name, parts] of byTransaction(undecided, ({ id }) => id)) {
    if (isIntact(parts[0]!.id.home) && parts.some(({ shard }) => isIntact(shard))) continue;
    const detail = 'no decision has survived, although it may have been acknowledged';
    findings.push({ id: name, outcome: 'aborted', detail, keys: keysOf(parts) });
  }
  return { findings, finishes, isComplete };
}
