/** Builds the API report of the most requested slots and keys, and of the keys that requests wait for. */
import { type ShardMap, shardName, slotOfKey } from '../../../shardctrl/index.ts';
import type { HotView, SlotLoadView } from '../../api/index.ts';
import { encodedKey } from '../../api/text/key-json.ts';
import { roundedRate, roundedShare } from './balance-view.ts';
import { HALF_LIFE_S } from './load-meter.ts';
import type { ClusterLoad } from './load-service.ts';

/** Reports at most `limit` slots, and `limit` keys in each list. */
export function hotReport(map: ShardMap, load: ClusterLoad, limit: number): HotView {
  const { reads, writes } = load;
  const owners = ownersOf(map);
  const nameOf = (slot: number): string => owners[slot] ?? '';
  const total = reads.reduce((sum, rate, slot) => sum + rate + writes[slot]!, 0);
  const share = (rate: number): number => (total === 0 ? 0 : roundedShare(rate / total));
  return {
    half_life_s: HALF_LIFE_S,
    shards: map.shards.map(({ id }) => {
      const name = shardName(id);
      const shardTotal = (rates: Float64Array): number =>
        rates.reduce((sum, rate, slot) => (owners[slot] === name ? sum + rate : sum), 0);
      const [read, written] = [shardTotal(reads), shardTotal(writes)];
      return {
        id: name,
        reads_per_s: roundedRate(read),
        writes_per_s: roundedRate(written),
        share: share(read + written),
      };
    }),
    slots: hottest(load, limit).map(
      (slot): SlotLoadView => ({
        slot,
        shard: nameOf(slot),
        reads_per_s: roundedRate(reads[slot]!),
        writes_per_s: roundedRate(writes[slot]!),
        share: share(reads[slot]! + writes[slot]!),
      }),
    ),
    keys: load.keys.slice(0, limit).map(({ key, rate, error }) => {
      const slot = slotOfKey(key);
      return {
        ...encodedKey(key),
        slot,
        shard: nameOf(slot),
        // Key rates are sampled, so cap them at the slot's exact rate.
        requests_per_s: roundedRate(Math.min(rate, reads[slot]! + writes[slot]!)),
        error_per_s: roundedRate(error),
      };
    }),
    contended_keys: load.waits.slice(0, limit).flatMap(({ key, rate, error }) => {
      const slot = slotOfKey(key);
      const rates = { waits_per_s: roundedRate(rate), error_per_s: roundedRate(error) };
      // A decayed rate never reaches zero, so without rounding a single wait would be listed forever.
      return rates.waits_per_s === 0 ? [] : { ...encodedKey(key), slot, shard: nameOf(slot), ...rates };
    }),
    silent_shards: load.silentShards.map(shardName),
    silent_nodes: load.silentNodes,
  };
}

/** Shard names, indexed by slot. */
function ownersOf(map: ShardMap): readonly (string | undefined)[] {
  const owners: (string | undefined)[] = [];
  for (const { id, slots } of map.shards) {
    for (const [first, last] of slots) for (let slot = first; slot <= last; slot++) owners[slot] = shardName(id);
  }
  return owners;
}

/** Slots with any load, hottest first. */
function hottest({ reads, writes }: ClusterLoad, limit: number): number[] {
  const rateOf = (slot: number): number => reads[slot]! + writes[slot]!;
  const slots: number[] = [];
  reads.forEach((_, slot) => {
    if (rateOf(slot) > 0) slots.push(slot);
  });
  return slots.sort((a, b) => rateOf(b) - rateOf(a) || a - b).slice(0, limit);
}
