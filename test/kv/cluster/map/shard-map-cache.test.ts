import { describe, expect, it } from 'vitest';
import { ShardMapCache } from '../../../../src/kv/cluster/map/shard-map-cache.ts';
import type { ShardMap, SlotRanges } from '../../../../src/shardctrl/index.ts';

/** Slots by shard. */
const mapOf = (epoch: number, ...slots: SlotRanges[]): ShardMap =>
  ({
    epoch,
    controller: { members: [], joining: [] },
    shards: slots.map((owned, i) => ({ id: i + 1, slots: owned, members: [], joining: [] })),
  }) as unknown as ShardMap;

const SLOT = 5;
/** Returns the owner of `SLOT` after each map. */
const ownersAfter = (maps: ShardMapCache, ...newer: ShardMap[]): number[] =>
  newer.map((map) => {
    maps.offer(map, [], []);
    return maps.ownerOf(SLOT);
  });

describe('an ownership hint', () => {
  const before = mapOf(4, [[0, 99]], [[100, 199]]);
  const hinted = (): ShardMapCache => {
    const maps = new ShardMapCache();
    maps.offer(before, [], []);
    maps.hintOwner([[0, 9]], 2, 4);
    expect([maps.ownerOf(SLOT), maps.ownerOf(10)]).toEqual([2, 1]);
    return maps;
  };

  it('lasts until a map reassigns the slot', () => {
    const others = mapOf(5, [[0, 98]], [[99, 199]]);
    const published = mapOf(
      6,
      [[10, 98]],
      [
        [0, 9],
        [99, 199],
      ],
    );
    expect(ownersAfter(hinted(), others, published, { ...others, epoch: 7 })).toEqual([2, 2, 1]);
  });

  it('is dropped if an epoch is skipped', () => {
    expect(ownersAfter(hinted(), mapOf(6, [[0, 99]], [[100, 199]]))).toEqual([1]);
    expect(ownersAfter(hinted(), mapOf(9, [[0, 199]]))).toEqual([1]);
  });

  it('is ignored if it is outdated or names an unknown shard', () => {
    const maps = new ShardMapCache();
    maps.offer(before, [], []);
    maps.hintOwner([[0, 9]], 2, 3);
    maps.hintOwner([[0, 9]], 3, 4);
    expect(maps.ownerOf(SLOT)).toBe(1);
  });

  it('is dropped if the hinted shard rejects the slot', () => {
    const maps = hinted();
    maps.dropHint(SLOT, 1);
    expect(maps.ownerOf(SLOT)).toBe(2);
    maps.dropHint(SLOT, 2);
    expect([maps.ownerOf(SLOT), maps.ownerOf(6)]).toEqual([1, 2]);
  });
});
