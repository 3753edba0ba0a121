/**
 * Decides what happens to the transactions whose atomicity depends on lost log entries. One that any surviving log has
 * committed is completed wherever its part is still prepared, and reported if a part is gone. Ordinary transaction
 * recovery aborts the others.
 */
import type { GroupId } from '../../../raft/index.js';
import { includesSlots, shardName } from '../../../shardctrl/index.js';
import type { RecoveryView } from '../../api/index.js';
import { encodedKey } from '../../api/text/key-json.js';
import type { CommittedTxn, KvCommand, WrittenPart } from '../../storage/store/index.js';
import type { CommitEvidence } from './commit-evidence.js';
import type { Ownership, Shard } from './ownership.js';
import { nameOf } from './unapplied-transactions.js';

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

export function planTransactions(
  shards: readonly Shard[],
  { slots }: Ownership,
  { scans, isComplete, settled, retired }: CommitEvidence,
): TransactionPlan {
  const byGroup = new Map(shards.map((shard) => [shard.group, shard]));
  const prepared = shards.flatMap(({ group, prepared }) => prepared.map((part) => ({ ...part, shard: group })));
  const preparedAt = new Map(prepared.map((part) => [`${part.shard}@${part.index}`, part]));
  const applied = new Set(
    [...scans].flatMap(([shard, { commits }]) => commits.map(({ id }) => `${shard} ${nameOf(id)}`)),
  );
  const decided = shards.flatMap(({ records }) =>
    records.flatMap(({ id, decision }) => (decision === null ? [] : { ...decision, id })),
  );
  const committed = new Map<string, CommittedTxn>(
    [...decided, ...[...scans.values()].flatMap(({ commits }) => commits)].map((txn) => [nameOf(txn.id), txn]),
  );

  function stateOf({ id, manifest }: CommittedTxn, { shard, index, keys }: WrittenPart) {
    if (applied.has(`${shard} ${nameOf(id)}`)) return 'applied';
    const part = preparedAt.get(`${shard}@${index}`);
    // A surviving log can end in entries that its group had overwritten, so the position alone identifies no part.
    const isSame = part !== undefined && nameOf(part.id) === nameOf(id) && part.startedMs === manifest?.startedMs;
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
  for (const [name, txn] of committed) {
    const { id, succeeded, revision, manifest } = txn;
    const parts = manifest?.parts ?? [];
    const remaining = parts.filter((part) => stateOf(txn, part) === 'prepared');
    for (const { shard, index } of remaining) {
      const commit = { prepareIndex: index, succeeded, revision, manifest };
      finishes.push({ shard, command: { kind: 'txn_finish', id, commit } });
    }
    const lost = parts.filter((part) => stateOf(txn, part) === 'lost').map(({ shard }) => shardName(shard));
    const report = (detail: string) => findings.push({ id: name, outcome: 'committed', detail, keys: keysOf(parts) });
    if (lost.length > 0) report(`its writes on ${lost.join(', ')} are lost`);
    else if (remaining.some(({ shard }) => shard === id.home)) report('it is whole, but a retry would apply it again');
  }

  // The commit may have left no evidence: on a shard without a survivor, or in a history that has been trimmed since.
  const undecided = new Map<string, typeof prepared>();
  for (const part of prepared.filter(({ id }) => !committed.has(nameOf(id)))) {
    undecided.set(nameOf(part.id), [...(undecided.get(nameOf(part.id)) ?? []), part]);
  }
  for (const [name, parts] of undecided) {
    if (isIntact(parts[0]!.id.home) && parts.some(({ shard }) => isIntact(shard))) continue;
    const detail = 'no decision has survived, although it may have been acknowledged';
    findings.push({ id: name, outcome: 'aborted', detail, keys: keysOf(parts) });
  }
  return { findings, finishes, isComplete };
}
