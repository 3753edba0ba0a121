/**
 * Finds the transactions whose atomicity may depend on lost log entries. Ordinary transaction recovery ends them like
 * all others: it commits if the decision has survived, and otherwise aborts.
 */
import type { GroupId } from '../../../raft/index.js';
import { includesSlots, shardName } from '../../../shardctrl/index.js';
import type { RecoveryView } from '../../api/index.js';
import { encodedKey } from '../../api/key-json.js';
import type { Decision, TxnId } from '../../storage/store/index.js';
import type { Ownership, Shard } from './ownership.js';

interface Remains {
  readonly id: TxnId;
  /** Null if the record is pending, absent if there is none. */
  decision?: Decision | null;
  readonly parts: (Shard['prepared'][number] & { readonly shard: GroupId })[];
}

export function doubtfulTransactions(shards: readonly Shard[], { slots }: Ownership): RecoveryView['transactions'] {
  const byId = new Map(shards.map((shard) => [shard.group, shard]));
  const isIntact = (shard: GroupId): boolean => byId.get(shard)?.state === 'intact';
  const lacks = (shard: GroupId, index: number): boolean =>
    !isIntact(shard) && index > (byId.get(shard)?.lastIndex ?? 0);

  function doubtAbout({ id, decision, parts }: Remains): string | null {
    if (decision) {
      const missing = [
        ...decision.participants.filter(([shard, index]) => lacks(shard, index)).map(([shard]) => shard),
        ...parts.filter((part) => !includesSlots(slots.get(part.shard)!, part.slots)).map(({ shard }) => shard),
      ];
      return missing.length === 0 ? null : `its writes on ${missing.map(shardName).join(', ')} are lost`;
    }
    // The home deletes a decision once all participants have applied it, which a forced one may have forgotten.
    const mayHaveCommitted =
      decision === null ? !isIntact(id.home) : lacks(id.home, id.index) || parts.every(({ shard }) => !isIntact(shard));
    return mayHaveCommitted ? 'no decision has survived, but other shards may have applied it' : null;
  }

  return [...remainsIn(shards)].flatMap(([id, remains]) => {
    const detail = doubtAbout(remains);
    const keys = remains.parts.flatMap((part) => part.keys.map((key) => encodedKey(Buffer.from(key))));
    return detail === null ? [] : { id, outcome: remains.decision ? 'committed' : 'aborted', detail, keys };
  });
}

function remainsIn(shards: readonly Shard[]): Map<string, Remains> {
  const all = new Map<string, Remains>();
  const remainsOf = (id: TxnId): Remains => {
    const name = `${shardName(id.home)}/${id.index}`;
    if (!all.has(name)) all.set(name, { id, parts: [] });
    return all.get(name)!;
  };
  for (const { group, records, prepared } of shards) {
    for (const { id, decision } of records) remainsOf(id).decision = decision;
    for (const part of prepared) remainsOf(part.id).parts.push({ ...part, shard: group });
  }
  return all;
}
