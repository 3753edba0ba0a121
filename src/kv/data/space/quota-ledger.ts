/**
 * Derives the bytes under one quota from successive reports of the shards' leaders. While the reports count every slot
 * once, the result is their sum. During a cutover, an election or the scan of a new shard they do not, and the last
 * result is carried forward with what has been written since. See docs/design/quotas.md.
 */
import type { GroupId, NodeId } from '../../../raft/index.ts';
import { countSlots, formatSlots, SLOT_COUNT, type SlotRanges, unionSlots } from '../../../shardctrl/index.ts';
import type { QuotaCount } from '../../storage/store/index.ts';

export interface ShardCount extends Omit<QuotaCount, 'prefix'> {
  readonly shard: GroupId;
  readonly node: NodeId;
  /** The slots that `bytes` covers. */
  readonly slots: SlotRanges;
}

/** Returns what has been written on a shard between two of its reports, or 0 if they do not tell. */
function growthBetween(before: ShardCount | undefined, after: ShardCount): number {
  if (before === undefined) return 0;
  if (before.node === after.node && before.startedMs === after.startedMs)
    return after.writtenBytes - before.writtenBytes;
  const isComparable = before.isComplete && after.isComplete && formatSlots(before.slots) === formatSlots(after.slots);
  return isComparable ? after.bytes - before.bytes : 0;
}

export class QuotaLedger {
  usedBytes = 0;
  /** False until all keys have been counted once. Until then, `usedBytes` is too low. */
  isCounted = false;
  readonly #latest = new Map<GroupId, ShardCount>();

  /**
   * @param counts at most one for each shard
   * @param peerBytes the result of another node that has counted all keys, if there is one
   */
  update(counts: readonly ShardCount[], peerBytes?: number): void {
    const sum = counts.reduce((total, { bytes }) => total + bytes, 0);
    const reported = counts.reduce((total, { slots }) => total + countSlots(slots), 0);
    const isDisjoint = countSlots(counts.map(({ slots }) => slots).reduce(unionSlots, [])) === reported;
    if (isDisjoint && reported === SLOT_COUNT && counts.every(({ isComplete }) => isComplete)) {
      [this.usedBytes, this.isCounted] = [sum, true];
      this.#latest.clear();
    } else if (!this.isCounted && peerBytes !== undefined) {
      [this.usedBytes, this.isCounted] = [peerBytes, true];
    } else {
      const grown = counts.reduce((total, count) => total + growthBetween(this.#latest.get(count.shard), count), 0);
      this.usedBytes = Math.max(this.usedBytes + grown, isDisjoint ? sum : 0);
    }
    for (const count of counts) this.#latest.set(count.shard, count);
  }
}
