/** Divides a transaction among the shards that own its keys. */
import type { GroupId } from '../../../../raft/index.ts';
import type { Compare, KeyRange, RangeCompare, TxnOp } from '../../../api/data/keys.ts';
import type { TxnPart } from '../format/txn-types.ts';

export interface ShardPart {
  readonly shard: GroupId;
  readonly part: TxnPart;
}

export const emptyPart = ({ startedMs, limitsStoredBytes = false, mirroredPrefix }: TxnPart) => ({
  compare: [] as Compare[],
  success: [] as TxnOp[],
  failure: [] as TxnOp[],
  idempotency: null,
  startedMs,
  limitsStoredBytes,
  ...(mirroredPrefix !== undefined && { mirroredPrefix }),
});

/**
 * Returns the parts in ascending order of shard, the order in which they can be locked without deadlock. Only the
 * home's part carries the idempotency key, because the record of it is stored with the anchor.
 * @param ownersOf returns the distinct shards that can have keys of a range. Required if the transaction has ranges.
 */
export function split(
  txn: TxnPart,
  home: GroupId,
  ownerOf: (key: Uint8Array) => GroupId,
  ownersOf?: (range: KeyRange) => Iterable<GroupId>,
): ShardPart[] {
  const parts = new Map<GroupId, ReturnType<typeof emptyPart> & { ranges?: RangeCompare[] }>();
  const partOf = (key: Uint8Array) => partOn(ownerOf(key));
  const partOn = (shard: GroupId) => parts.getOrInsertComputed(shard, () => emptyPart(txn));
  for (const compare of txn.compare) partOf(compare.key).compare.push(compare);
  for (const range of txn.ranges ?? []) {
    for (const part of [...ownersOf!(range)].map(partOn)) part.ranges = [...(part.ranges ?? []), range];
  }
  for (const op of txn.success) partOf(op.key).success.push(op);
  for (const op of txn.failure) partOf(op.key).failure.push(op);
  return [...parts]
    .sort(([a], [b]) => a - b)
    .map(([shard, part]) => ({ shard, part: shard === home ? { ...part, idempotency: txn.idempotency } : part }));
}
