/**
 * Collects the key and byte counts of all slots from the shard leaders. Requests are paged, because one response for a
 * whole shard would block the event loop on both sides.
 */
import type { Clock } from '../../../../raft/index.ts';
import {
  countSlots,
  firstSlots,
  NO_SLOTS,
  type ShardEntry,
  type ShardMap,
  type ShardPort,
  ShardUnavailable,
  type SlotStats,
  type SlotStatsSnapshot,
  snapshotSlotStats,
  subtractSlots,
  unionSlots,
} from '../../../../shardctrl/index.ts';

const PAGE_SLOTS = 2_048;

interface CollectorOptions {
  readonly clock: Clock;
  readonly shards: Pick<ShardPort, 'slotStats'>;
}

/** Queries the owners in `map`. The slots of shards that do not respond in time are returned as `unknown`. */
export async function collectSlotStats(
  { clock, shards }: CollectorOptions,
  map: ShardMap,
  timeoutMs: number,
): Promise<SlotStatsSnapshot> {
  const deadlineMs = clock.monotonicMs() + timeoutMs;
  const collected: SlotStats[] = [];
  let unknown = NO_SLOTS;
  const collect = async ({ id, slots }: ShardEntry): Promise<void> => {
    const stats: SlotStats[] = [];
    try {
      for (let left = slots; countSlots(left) > 0;) {
        const page = firstSlots(left, PAGE_SLOTS);
        stats.push(...(await shards.slotStats(id, page, Math.max(1, deadlineMs - clock.monotonicMs()))));
        left = subtractSlots(left, page);
      }
      collected.push(...stats);
    } catch (error) {
      if (!(error instanceof ShardUnavailable)) throw error;
      unknown = unionSlots(unknown, slots);
    }
  };
  await Promise.all(map.shards.map(collect));
  return snapshotSlotStats(map.epoch, collected, unknown);
}
