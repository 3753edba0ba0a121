/** Drafting reshard and move plans: moves, shares, warnings and rejections. */

import { describe, expect, it } from 'vitest';
import {
  ALL_SLOTS,
  countSlots,
  type DraftResult,
  draftMove,
  draftReshard,
  MAX_SHARDS,
  type PlanDraft,
  type ReshardSpec,
  type ShardEntry,
  type ShardMap,
  type SlotRanges,
  snapshotSlotStats,
} from '../../../src/shardctrl/index.ts';
import { completeMap } from '../support/map-of.ts';
import { nodesOf } from '../support/memory-controller.ts';

const shard = (id: number, slots: SlotRanges, nodes: number, weight = 1): ShardEntry => ({
  id,
  slots,
  members: Array.from({ length: nodes }, (_, i) => ({ node: `n${i + 1}`, replica: i + 1 })),
  joining: [],
  replicas: nodes,
  hasInitialMembers: true,
  pinned: false,
  avoids: [],
  weight,
});
const mapOf = (shards: readonly ShardEntry[], nodes = 5): ShardMap =>
  completeMap({ clusterId: 'c', epoch: 7, shards, nodes: nodesOf(nodes) });

function draftOf(drafted: DraftResult): PlanDraft {
  if (!drafted.ok) throw new Error(drafted.missing);
  return drafted.draft;
}
const reshard = (map: ShardMap, shards: number, replicas: number | null = null): DraftResult =>
  draftReshard(map, 20, { shards, replicas });
const missing = (drafted: DraftResult): string => (drafted.ok ? 'nothing' : drafted.missing);
const moved = ({ moves }: PlanDraft) => moves.map(({ from, to, slots }) => [from, to, countSlots(slots)]);

const one = mapOf([shard(1, ALL_SLOTS, 3)]);
/** Shards with 16,000, 300 and 84 slots. */
const three = mapOf([shard(4, [[0, 15_999]], 3), shard(9, [[16_000, 16_299]], 3), shard(12, [[16_300, 16_383]], 3)]);

describe('draftReshard', () => {
  it('lists new shards, moves and final shares when growing', () => {
    const draft = draftOf(reshard(one, 3));
    expect(draft.newShards.map(({ id, members }) => [id, members.length])).toEqual([
      [20, 3],
      [21, 3],
    ]);
    expect(moved(draft)).toEqual([
      [1, 20, 5461],
      [1, 21, 5461],
    ]);
    expect(draft.shares).toEqual([
      [1, 5462],
      [20, 5461],
      [21, 5461],
    ]);
    expect([draft.retiring, draft.warnings]).toEqual([[], []]);
  });

  it('retires the smallest shards, the newest first', () => {
    const draft = draftOf(reshard(three, 1));
    expect([draft.retiring, draft.newShards]).toEqual([[9, 12], []]);
    expect(moved(draft)).toEqual([
      [9, 4, 300],
      [12, 4, 84],
    ]);
    expect(draft.shares).toEqual([[4, 16_384]]);
    const equals = mapOf([shard(2, [[0, 99]], 3), shard(10, [[100, 199]], 3), shard(3, [[200, 16_383]], 3)]);
    expect(draftOf(reshard(equals, 2)).retiring).toEqual([10]);
    expect(draftOf(reshard(equals, 1)).retiring).toEqual([2, 10]);
    expect(draftOf(reshard(three, 3)).retiring).toEqual([]);
  });

  it('bounds the number of shards', { tags: 'slow' }, () => {
    expect(missing(reshard(one, 0))).toBe('at least one shard must be left to own the slots');
    expect(missing(reshard(one, MAX_SHARDS))).toBe('nothing');
    expect(missing(reshard(one, MAX_SHARDS + 1))).toBe('a cluster can have at most 1024 shards, requested 1025');
  });

  it('defaults to the highest existing replica count', () => {
    const uneven = mapOf([shard(1, [[0, 99]], 2), shard(2, [[100, 16_383]], 3)]);
    expect(draftOf(reshard(uneven, 3)).newShards[0]!.members).toHaveLength(3);
    const fewer = draftOf(reshard(uneven, 3, 2));
    expect(fewer.newShards[0]!.members).toHaveLength(2);
    expect(fewer.warnings).toEqual(['shards of two replicas take no writes as soon as one of their nodes is away']);
    expect(draftOf(reshard(one, 2, 3)).warnings).toEqual([]);
  });

  it('needs enough nodes to grow, but not to shrink', () => {
    const lonely = mapOf([shard(1, [[0, 99]], 3), shard(2, [[100, 16_383]], 3)], 2);
    expect(missing(reshard(lonely, 3))).toContain('1 more node needed');
    expect(missing(reshard(lonely, 1))).toBe('nothing');
    const shrunk = draftOf(reshard(lonely, 1));
    expect([shrunk.newShards, shrunk.warnings, shrunk.retiring]).toEqual([[], [], [1]]);
    // An explicit replica count is validated even if no shard is created.
    expect(missing(reshard(lonely, 1, 5))).toContain('3 more nodes needed');
  });
});

/** Statistics with the given bytes per slot and one key per ten bytes. */
const statsOf = (...held: readonly (readonly [first: number, last: number, bytes: number])[]) =>
  snapshotSlotStats(
    7,
    held.flatMap(([first, last, bytes]) =>
      Array.from({ length: last - first + 1 }, (_, i) => ({ slot: first + i, keys: bytes / 10, bytes })),
    ),
    [],
  );
const reshardWith = (map: ShardMap, shards: number, more: Partial<ReshardSpec>): DraftResult =>
  draftReshard(map, 20, { shards, replicas: null, ...more });
const two = mapOf([shard(1, [[0, 8_191]], 3), shard(2, [[8_192, 16_383]], 3)]);

describe('draftReshard with weights', () => {
  it('combines existing and requested weights', () => {
    const weighed = mapOf([shard(1, [[0, 8_191]], 3, 3), shard(2, [[8_192, 16_383]], 3)]);
    expect(draftOf(reshard(weighed, 2)).shares).toEqual([
      [1, 12_288],
      [2, 4_096],
    ]);
    const draft = draftOf(reshardWith(weighed, 3, { weights: [[20, 4]] }));
    expect(draft.shares).toEqual([
      [1, 6_144],
      [2, 2_048],
      [20, 8_192],
    ]);
    expect(draft.weights).toEqual([[20, 4]]);
    expect(draft.balance.map(({ shard: id, weight, slots }) => [id, weight, slots])).toEqual([
      [1, 3, [8_192, 6_144]],
      [2, 1, [8_192, 2_048]],
      [20, 4, [0, 8_192]],
    ]);
  });

  it('records only weights that change', () => {
    expect(draftOf(reshardWith(two, 2, { weights: [[1, 1]] })).weights).toEqual([]);
    expect(draftOf(reshardWith(two, 2, { weights: [[1, 2]] })).weights).toEqual([[1, 2]]);
  });

  it('rejects a weight for an unknown or retiring shard', () => {
    expect(missing(reshardWith(two, 2, { weights: [[9, 2]] }))).toBe(
      's9 cannot be given a weight: there is no such shard; there are s1, s2, and none would be created',
    );
    expect(missing(reshardWith(two, 3, { weights: [[9, 2]] }))).toContain('and s20 would be created');
    expect(missing(reshardWith(two, 1, { weights: [[2, 2]] }))).toContain('s2 cannot be given a weight');
  });
});

describe('draftReshard with exclusions', () => {
  it('leaves excluded shards untouched', () => {
    const draft = draftOf(reshardWith(three, 4, { excludeShards: [4] }));
    expect(draft.shares.find(([id]) => id === 4)).toEqual([4, 16_000]);
    expect(draft.moves.flatMap(({ from, to }) => [from, to])).not.toContain(4);
    expect(draft.excludedShards).toEqual([4]);
    const shrunk = draftOf(reshardWith(three, 2, { excludeShards: [12] }));
    expect([shrunk.retiring, moved(shrunk)]).toEqual([[9], [[9, 4, 300]]]);
  });

  it('explains when excluded shards make the plan impossible', () => {
    expect(missing(reshardWith(two, 2, { excludeShards: [7] }))).toBe(
      's7 cannot be excluded: there is no such shard; there are s1, s2',
    );
    expect(missing(reshardWith(three, 1, { excludeShards: [4, 9] }))).toBe(
      '2 of 3 shards must be retired, but only s12 is not excluded: exclude fewer shards',
    );
    expect(missing(reshardWith(two, 1, { excludeShards: [1] }))).toBe(
      'the slots of s2 have no destination: every remaining shard is excluded',
    );
    expect(missing(reshardWith(two, 3, { excludeShards: [1, 2] }))).toBe(
      'every shard is excluded, so no slots can move to s20',
    );
    expect(missing(reshardWith(two, 2, { excludeShards: [1, 2] }))).toBe(
      'every shard is excluded, so no slots can move',
    );
  });

  it('keeps new shards off excluded nodes permanently', () => {
    const draft = draftOf(reshardWith(two, 4, { excludeNodes: ['n2'] }));
    expect(draft.newShards.flatMap(({ members }) => members.map(({ node }) => node))).not.toContain('n2');
    expect(draft.newShards.map(({ avoids }) => avoids)).toEqual([['n2'], ['n2']]);
    expect(draftOf(reshardWith(two, 2, { excludeNodes: ['n2'] })).warnings).toEqual([
      'no shard is made: that nodes are excluded changes nothing',
    ]);
  });

  it('does not lower the replica count to fit excluded nodes while a replica is rebuilt', () => {
    const rebuilds = [{ node: 'n3', replica: 3, cause: 'lost' }];
    const map = mapOf([{ ...shard(1, ALL_SLOTS, 2), replicas: 3, rebuilds }], 3);
    expect(missing(reshardWith(map, 2, { excludeNodes: ['n1'] }))).toMatch(/^3 replicas per shard need 3 nodes/);
  });

  it('explains when excluded nodes make the plan impossible', () => {
    expect(missing(reshardWith(two, 3, { excludeNodes: ['n1', 'n2', 'n5'] }))).toBe(
      '3 replicas per shard need 3 nodes, the cluster has 2: 1 more node needed; excluded nodes are not counted: n1, n2, n5',
    );
    expect(missing(reshardWith(two, 3, { excludeNodes: ['n9'] }))).toBe(
      'n9 cannot be excluded: there is no such node; there are n1, n2, n3, n4, n5',
    );
  });
});

describe('draftReshard with down nodes', () => {
  it('avoids them without excluding them permanently', () => {
    const [made] = draftOf(reshardWith(two, 3, { downNodes: ['n4', 'n5'] })).newShards;
    expect(made!.members.map(({ node }) => node).sort()).toEqual(['n1', 'n2', 'n3']);
    expect(made!.avoids).toBeUndefined();
  });

  it('rejects a new shard without a quorum', () => {
    const excludeNodes = ['n2', 'n3'];
    expect(missing(reshardWith(two, 3, { downNodes: ['n4', 'n5'], excludeNodes }))).toBe(
      'a new shard of 3 replicas needs 2 nodes that are up, and there is 1: n4, n5 are down; excluded nodes are not counted: n2, n3',
    );
    // Nothing has to be placed.
    expect(missing(reshardWith(two, 1, { downNodes: ['n2', 'n3', 'n4', 'n5'], replicas: 3 }))).toBe('nothing');
  });

  it('warns about participating shards without a quorum', () => {
    const [warning, ...more] = draftOf(reshardWith(three, 2, { downNodes: ['n2', 'n3'], excludeShards: [4] })).warnings;
    expect(warning).toBe(
      's9, s12 have no majority while n2, n3 are down: what they give or take waits until then, and so does the end of the plan',
    );
    expect(more).toEqual([]);
    expect(draftOf(reshardWith(three, 2, { downNodes: ['n3'] })).warnings).toEqual([]);
    expect(draftOf(reshardWith(two, 2, { downNodes: ['n2', 'n3'] })).warnings).toEqual([]);
    expect(draftOf(draftMove(three, [[0, 9]], 12, ['n1', 'n2'])).warnings[0]).toContain('s4, s12 have no majority');
  });
});

describe('draftReshard by size', () => {
  it('equalizes bytes or keys and reports sizes before and after', () => {
    const figures = statsOf([0, 99, 100], [8_192, 8_201, 100]);
    const draft = draftOf(reshardWith(two, 2, { by: 'bytes', figures }));
    expect(moved(draft)).toEqual([[1, 2, 45]]);
    expect(draft.balance).toEqual([
      { shard: 1, weight: 1, slots: [8_192, 8_147], keys: [1_000, 550], bytes: [10_000, 5_500] },
      { shard: 2, weight: 1, slots: [8_192, 8_237], keys: [100, 550], bytes: [1_000, 5_500] },
    ]);
    expect(draftOf(reshardWith(two, 2, { by: 'keys', figures })).moves).toEqual(draft.moves);
    expect(draftOf(reshardWith(two, 2, { by: 'slots', figures })).moves).toEqual([]);
  });

  it('retires the shard with the least data', () => {
    const figures = statsOf([0, 9, 10], [8_192, 16_383, 10]);
    expect(draftOf(reshardWith(two, 1, { by: 'bytes', figures })).retiring).toEqual([1]);
    expect(draftOf(reshardWith(two, 1, { figures })).retiring).toEqual([2]);
  });

  it('needs statistics from every participating shard', () => {
    const figures = { ...statsOf([0, 9, 10]), unknown: two.shards[1]!.slots };
    expect(missing(reshardWith(two, 2, { by: 'bytes' }))).toContain('requires slot statistics');
    expect(missing(reshardWith(two, 2, { by: 'keys', figures }))).toBe(
      's2 did not report keys per slot: exclude it, or reshard by slots',
    );
    const without = draftOf(reshardWith(two, 3, { by: 'keys', figures, excludeShards: [2] }));
    expect(moved(without)).toEqual([[1, 20, 5]]);
    expect(without.balance.map(({ keys }) => keys)).toEqual([[10, 5], null, [0, 5]]);
  });

  it('falls back to slot counts if there is no data', () => {
    const nothing = statsOf();
    const grown = draftOf(reshardWith(two, 4, { by: 'bytes', figures: nothing }));
    expect(grown.shares.map(([, slots]) => slots)).toEqual([4_096, 4_096, 4_096, 4_096]);
    expect(grown.warnings).toEqual(['there are no bytes to share out yet: shares are of slots']);
    expect(draftOf(reshardWith(three, 3, { by: 'bytes', figures: nothing })).moves).toEqual([]);
    expect(moved(draftOf(reshardWith(two, 1, { by: 'bytes', figures: nothing })))).toEqual([[2, 1, 8_192]]);
  });

  it('warns about oversized slots, empty slots and shards left without slots', () => {
    const hot = statsOf([5, 5, 900], [6, 15, 10]);
    const draft = draftOf(reshardWith(one, 2, { by: 'bytes', figures: hot }));
    expect(draft.warnings).toEqual([
      '16373 slots hold no bytes: they stay where they are, and what comes into them stays there too',
      "slot 5 alone holds 90 % of all bytes, more than a shard's share: no plan can cut it",
    ]);
    const alone = draftOf(reshardWith(one, 2, { by: 'bytes', figures: statsOf([5, 5, 900]) }));
    expect(alone.warnings.at(-1)).toBe('s20 would get no slots: that is as even as it gets');
  });
});

describe('draftMove', () => {
  it('takes the slots from all their owners and moves nothing else', () => {
    const draft = draftOf(draftMove(three, [[15_990, 16_309]], 9, []));
    expect(draft.moves).toEqual([
      { from: 4, to: 9, slots: [[15_990, 15_999]] },
      { from: 12, to: 9, slots: [[16_300, 16_309]] },
    ]);
    expect(draft.shares).toEqual([
      [4, 15_990],
      [9, 320],
      [12, 74],
    ]);
    expect([draft.newShards, draft.retiring, draft.warnings]).toEqual([[], [], []]);
  });

  it('rejects an unknown destination', () => {
    expect(missing(draftMove(three, [[0, 1]], 5, []))).toBe('there is no shard s5; there are s4, s9, s12');
  });
});
