/** Computes each shard's slots, keys and bytes before and after a plan. */

import type { GroupId } from '../../raft/index.ts';
import { WEIGHT_DEFAULT } from '../model/limits.ts';
import type { ShardBalance, SlotMove } from '../model/plan.ts';
import type { ShardMap } from '../model/shard-map.ts';
import { countSlots, NO_SLOTS, type SlotRanges, subtractSlots, unionSlots } from '../model/slot-ranges.ts';
import type { DataSize, SlotSizes } from '../model/slot-stats.ts';

/** Covers existing and new shards, ascending by id. `weights` overrides the weights in the map. */
export function balanceOf(
  map: ShardMap,
  created: readonly GroupId[],
  moves: readonly SlotMove[],
  sizes: SlotSizes | null,
  weights: ReadonlyMap<GroupId, number>,
): ShardBalance[] {
  const shards = [
    ...map.shards.map(({ id, slots, weight }) => ({ id, slots, weight })),
    ...created.map((id) => ({ id, slots: NO_SLOTS, weight: WEIGHT_DEFAULT })),
  ];
  return shards
    .sort((a, b) => a.id - b.id)
    .map(({ id, slots, weight }) => {
      const after = slotsAfter(id, slots, moves);
      const [sizeBefore, sizeAfter] = [sizes?.sum(slots) ?? null, sizes?.sum(after) ?? null];
      return {
        shard: id,
        weight: weights.get(id) ?? weight,
        slots: [countSlots(slots), countSlots(after)],
        keys: pairOf(sizeBefore, sizeAfter, 'keys'),
        bytes: pairOf(sizeBefore, sizeAfter, 'bytes'),
      };
    });
}

const pairOf = (
  before: DataSize | null,
  after: DataSize | null,
  what: keyof DataSize,
): readonly [before: number, after: number] | null =>
  before === null || after === null ? null : [before[what], after[what]];

function slotsAfter(shard: GroupId, slots: SlotRanges, moves: readonly SlotMove[]): SlotRanges {
  let after = slots;
  for (const move of moves) {
    if (move.from === shard) after = subtractSlots(after, move.slots);
    if (move.to === shard) after = unionSlots(after, move.slots);
  }
  return after;
}
