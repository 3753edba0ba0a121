import { describe, expect, it } from 'vitest';
import { ShardMapCache } from '../../../src/kv/cluster/shard-map-cache.js';
import type { ShardMap, SlotRanges } from '../../../src/shardctrl/index.js';

/** Slots by shard. */
const mapOf = (epoch: number, ...slots: SlotRanges[]): ShardMap =>
  ({
    epoch,
    controller: { members: [], joining: [] },
    shards: slots.map((owned, i) => ({ id: i + 1, slots: owned, members: [], joining: [] })),
  }) as unknown as ShardMap;

const SLOT = 5;
/** Whom the keeper would ask for the slot, after each map in turn. */
const ownersAfter = (maps: ShardMapCache, ...newer: ShardMap[]): number[] =>
  newer.map((map) => {
    maps.offer(map, []);
    return maps.ownerOf(SLOT);
  });

describe('slots that have arrived before a map says so', () => {
  const before = mapOf(4, [[0, 99]], [[100, 199]]);
  const ahead = (): ShardMapCache => {
    const maps = new ShardMapCache();
    maps.offer(before, []);
    maps.hintOwner([[0, 9]], 2, 4);
    expect([maps.ownerOf(SLOT), maps.ownerOf(10)]).toEqual([2, 1]);
    return maps;
  };

  it('are asked of their new owner, also when the next map is about others, and until one is about them', () => {
    const others = mapOf(5, [[0, 98]], [[99, 199]]);
    const published = mapOf(
      6,
      [[10, 98]],
      [
        [0, 9],
        [99, 199],
      ],
    );
    expect(ownersAfter(ahead(), others, published, { ...others, epoch: 7 })).toEqual([2, 2, 1]);
  });

  it('F59: are as the map says where some were never seen: they may have come back', () => {
    expect(ownersAfter(ahead(), mapOf(6, [[0, 99]], [[100, 199]]))).toEqual([1]);
    expect(ownersAfter(ahead(), mapOf(9, [[0, 199]]))).toEqual([1]);
  });

  it('F59: are as the map says where that is newer than the news, or knows no such shard', () => {
    const maps = new ShardMapCache();
    maps.offer(before, []);
    maps.hintOwner([[0, 9]], 2, 3);
    maps.hintOwner([[0, 9]], 3, 4);
    expect(maps.ownerOf(SLOT)).toBe(1);
  });

  it('are as the map says once the new owner refuses them', () => {
    const maps = ahead();
    maps.dropHint(SLOT, 1);
    expect(maps.ownerOf(SLOT)).toBe(2);
    maps.dropHint(SLOT, 2);
    expect([maps.ownerOf(SLOT), maps.ownerOf(6)]).toEqual([1, 2]);
  });
});
