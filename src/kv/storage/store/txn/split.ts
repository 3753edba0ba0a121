/** Divides a transaction among the shards that own its keys. */

import type { GroupId } from '../../../../raft/index.ts';
import type { Compare, KeyRange, RangeCompare, TxnOp } from '../../../api/data/keys.ts';
import { type LockKey, lockKeyOf } from '../format/txn-keys.ts';
import type { TxnPart } from '../format/txn-types.ts';

export interface ShardPart {
  readonly shard: GroupId;
  readonly part: TxnPart;
}

export const emptyPart = ({ startedMs, limitsStoredBytes = false, mirroredPrefix }: TxnPart) => ({
  compare: [] as Compare[],
  success: [] as TxnOp[],
  failure: [] as TxnOp[],
  ranges: undefined as RangeCompare[] | undefined,
  idempotency: null as TxnPart['idempotency'],
  startedMs,
  limitsStoredBytes,
  mirroredPrefix,
});

/**
 * Returns the parts in ascending order of shard, the order in which they can be locked without deadlock. Only the
 * home's part carries the idempotency key, because the record of it is stored with the anchor.
 * @param ownersOf returns the distinct shards that can have keys of a range. Required if the transaction has ranges.
 */
export function split(
  txn: TxnPart,
  home: GroupId,
  ownerOf: (key: LockKey) => GroupId,
  ownersOf?: (range: KeyRange) => Iterable<GroupId>,
): ShardPart[] {
  const parts: { shard: GroupId; part: ReturnType<typeof emptyPart> }[] = [];
  const partOn = (shard: GroupId) => {
    const at = parts.findLastIndex((each) => each.shard <= shard);
    if (at >= 0 && parts[at]!.shard === shard) return parts[at]!.part;
    const part = emptyPart(txn);
    if (shard === home) part.idempotency = txn.idempotency;
    parts.splice(at + 1, 0, { shard, part });
    return part;
  };
  for (const test of txn.compare) partOn(ownerOf(lockKeyOf(test))).compare.push(test);
  for (const range of txn.ranges ?? [])
    for (const part of [...ownersOf!(range)].map(partOn)) part.ranges = [...(part.ranges ?? []), range];
  for (const op of txn.success) partOn(ownerOf(lockKeyOf(op))).success.push(op);
  for (const op of txn.failure) partOn(ownerOf(lockKeyOf(op))).failure.push(op);
  return parts;
}
