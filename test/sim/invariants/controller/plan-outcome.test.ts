import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import type { PlanView, ReshardRequest } from '../../../../src/kv/api/index.ts';
import {
  draftReshard,
  type ReshardSpec,
  type ShardMap,
  SLOT_COUNT,
  type SlotMove,
  type SlotRanges,
  snapshotSlotStats,
  subtractSlots,
  unionSlots,
} from '../../../../src/shardctrl/index.ts';
import { MemoryController } from '../../../shardctrl/support/memory-controller.ts';
import {
  checkDryRun,
  checkOwners,
  checkReshardOutcome,
  checkReshardStart,
  checkSources,
  type Reshard,
  type ReshardCommand,
} from './plan-outcome.ts';

const COMMAND: ReshardCommand = {
  splitSources: [],
  kind: 'reshard',
  shards: 2,
  replicas: null,
  maxPauseMs: 5_000,
  maxRate: null,
  by: 'slots',
  weights: [],
  excludeShards: [],
  excludeNodes: [],
  downNodes: [],
  figures: null,
};
const HALF = SLOT_COUNT / 2;
const FIRST: SlotRanges = [[0, HALF - 1]];
const SECOND: SlotRanges = [[HALF, SLOT_COUNT - 1]];

const two: ShardMap = (await MemoryController.cluster(3, 2)).map;

/** Returns a map with exactly these shards, slots and weights. */
const mapOf = (shards: Record<number, SlotRanges>, weights: Record<number, number> = {}): ShardMap => ({
  ...two,
  shards: Object.entries(shards).map(([id, slots]) => ({
    ...two.shards[0]!,
    id: Number(id),
    slots,
    weight: weights[Number(id)] ?? 1,
  })),
});

const reshard = (before: ShardMap, after: ShardMap, request: Partial<ReshardCommand> = {}): Reshard => ({
  before,
  after,
  request: { ...COMMAND, shards: after.shards.length, ...request },
});

const move = (from: number, to: number, first: number, last: number): SlotMove => ({
  from,
  to,
  slots: [[first, last]],
});

/** Applies the moves to the map and removes the `gone` shards. */
function moved(map: ShardMap, moves: readonly SlotMove[], gone: readonly number[] = []): ShardMap {
  const slots = new Map(map.shards.map((shard) => [shard.id, shard.slots]));
  for (const one of moves) {
    slots.set(one.from, subtractSlots(slots.get(one.from)!, one.slots));
    slots.set(one.to, unionSlots(slots.get(one.to)!, one.slots));
  }
  const shards = map.shards.map((shard) => ({ ...shard, slots: slots.get(shard.id)! }));
  return { ...map, shards: shards.filter(({ id }) => !gone.includes(id)) };
}

/** Statistics in which every tenth slot holds `bytesOf(slot)` bytes. */
const figures = (bytesOf: (slot: number) => number) =>
  snapshotSlotStats(
    1,
    Array.from({ length: SLOT_COUNT / 10 }, (_, i) => ({ slot: 10 * i, keys: 1, bytes: bytesOf(10 * i) })),
    [],
  );

describe('slot ownership checks', () => {
  const moves = [{ from: 1, to: 2, moved: [[0, 9]] as SlotRanges }];

  it('require owners to change exactly as the moves specify', () => {
    const before = mapOf({ 1: FIRST, 2: SECOND });
    const after = moved(before, [move(1, 2, 0, 9)]);
    expect(checkOwners(before, after, moves)).toBeNull();
    expect(checkOwners(before, before, moves)).toMatch('slot 0 is with s1');
    expect(checkOwners(before, moved(after, [move(2, 1, 9_000, 9_000)]), moves)).toMatch('slot 9000 is with s1');
    expect(checkOwners(before, after, [...moves, ...moves])).toMatch('slot 0 has moved from s1, it was with s2');
  });

  it('require each slot to be taken once, from its owner', () => {
    const before = mapOf({ 1: FIRST, 2: SECOND });
    expect(checkSources(before, [move(1, 2, 0, 9), move(2, 1, HALF, HALF)])).toBeNull();
    expect(checkSources(before, [move(1, 2, HALF - 1, HALF)])).toMatch(`s1 is to give ${HALF},`);
    expect(checkSources(before, [move(1, 2, 0, 9), move(1, 2, 9, 10)])).toMatch('s1 is to give 9,');
  });
});

describe('checks of a reshard by slots', () => {
  const before = mapOf({ 1: FIRST, 2: SECOND });

  it('require shares within one slot of the weighted ideal', () => {
    // 16,384 by 3 to 1: 12,288 and 4,096.
    const weights = { weights: [[1, 3]] as const };
    const moves = [move(2, 1, HALF, HALF + 4_095)];
    const weighed = (map: ShardMap): ShardMap => ({
      ...map,
      shards: map.shards.map((shard) => (shard.id === 1 ? { ...shard, weight: 3 } : shard)),
    });
    const after = weighed(moved(before, moves));
    expect(checkReshardStart(reshard(before, weighed(before), weights))).toBeNull();
    expect(checkReshardOutcome(reshard(before, after, weights), moves)).toBeNull();
    expect(checkReshardStart(reshard(before, before, weights))).toBe('s1 has weight 1, not 3');
    const few = [move(2, 1, HALF, HALF + 4_093)];
    expect(checkReshardOutcome(reshard(before, weighed(moved(before, few)), weights), few)).toMatch(
      's1 had 8192 and has 12286, its share is 12288.000: more than 1 from it',
    );
  });

  it('use the weights already in the map', () => {
    const weighed = mapOf({ 1: FIRST, 2: SECOND }, { 2: 3 });
    expect(checkReshardOutcome(reshard(weighed, weighed), [])).toMatch(
      's1 had 8192 and has 8192, its share is 4096.000',
    );
  });

  it('require excluded shards to stay unchanged', () => {
    const three = mapOf({ 1: [[0, 99]], 2: [[100, HALF - 1]], 3: SECOND });
    const moves = [move(3, 2, HALF, HALF + 49)];
    const request = { excludeShards: [1] };
    expect(checkReshardOutcome(reshard(three, moved(three, moves), request), moves)).toBeNull();
    const violation = [move(1, 2, 0, 9)];
    expect(checkReshardOutcome(reshard(three, moved(three, violation), request), violation)).toBe(
      's1 is excluded, and has 10-99 instead of 0-99',
    );
  });

  it('detect a new shard on an excluded node', () => {
    const made = mapOf({ 1: FIRST, 2: SECOND, 3: [] });
    expect(checkReshardStart(reshard(before, made))).toBeNull();
    expect(checkReshardStart(reshard(before, made, { excludeNodes: ['n2'] }))).toBe(
      's3 is placed on n2, which is excluded',
    );
  });

  it('detect two replicas on one host while another host is free', () => {
    const nodes = ['h1', 'h1', 'h2', 'h2'].map((host, i) => ({ ...two.nodes[0]!, id: `n${i + 1}`, labels: { host } }));
    const hosted = { ...before, nodes };
    const madeOn = (...ids: readonly string[]): ShardMap => {
      const made = {
        ...before.shards[0]!,
        id: 3,
        slots: [],
        members: ids.map((node, i) => ({ node, replica: i + 1 })),
      };
      return { ...hosted, shards: [...before.shards, made] };
    };
    expect(checkReshardStart(reshard(hosted, madeOn('n1', 'n3')))).toBeNull();
    expect(checkReshardStart(reshard(hosted, madeOn('n1', 'n2', 'n3')))).toBeNull();
    const crowded = madeOn('n1', 'n2');
    expect(checkReshardStart(reshard(hosted, crowded))).toBe(
      's3 is placed with two replicas on host h1, and none on n3',
    );
    expect(checkReshardStart(reshard(hosted, crowded, { excludeNodes: ['n3'], downNodes: ['n4'] }))).toBeNull();
  });

  it('require the requested shard count and minimal movement', () => {
    expect(checkReshardOutcome(reshard(before, before, { shards: 3 }), [])).toBe('there are 2 shards, expected 3');
    const crossed = [move(1, 2, 0, 9), move(2, 1, HALF, HALF + 9)];
    expect(checkReshardOutcome(reshard(before, moved(before, crossed)), crossed)).toBe('20 slots moved, 0 needed');
    const even = mapOf({ 1: [[0, 5_460]], 2: [[5_461, 10_921]], 3: [[10_922, 16_383]] });
    const needless = [move(3, 1, 10_922, 10_922)];
    const three = reshard(even, moved(even, needless), { shards: 3 });
    expect(checkReshardOutcome(three, needless)).toBe('1 slots moved, 0 needed');
    const back = [move(1, 2, 0, 9), move(2, 1, 0, 9)];
    expect(checkReshardOutcome(reshard(before, before), back)).toMatch('20 slots moved, 0 of them');
  });
});

describe('checks of a reshard by bytes', () => {
  const before = mapOf({ 1: FIRST, 2: SECOND });
  // s1 has 820 non-empty slots and s2 has 818, so each is ten bytes from its share.
  const even = { by: 'bytes', figures: figures(() => 10) } as const;
  const uneven = { by: 'bytes', figures: figures((slot) => (slot < 100 ? 30 : 10)) } as const;

  it('accept no moves if shares are even', () => {
    expect(checkReshardOutcome(reshard(before, before, even), [])).toBeNull();
  });

  it('detect a share that is off by more than the largest slot', () => {
    expect(checkReshardOutcome(reshard(before, before, uneven), [])).toMatch('more than 30 from it');
    const expected: SlotMove[] = Array.from({ length: 10 }, (_, i) => move(1, 2, 1_000 + 10 * i, 1_000 + 10 * i));
    expect(checkReshardOutcome(reshard(before, moved(before, expected), uneven), expected)).toBeNull();
  });

  it('detect empty, needless and counterproductive moves', () => {
    const empty = [move(1, 2, 1, 1)];
    expect(checkReshardOutcome(reshard(before, moved(before, empty), even), empty)).toBe(
      'slot 1 of s1 holds no bytes, and has moved',
    );
    const needless = [move(1, 2, 10, 10), move(1, 2, 20, 20)];
    expect(checkReshardOutcome(reshard(before, moved(before, needless), even), needless)).toMatch(
      'slot 10 of 10 has moved',
    );
    const large = { by: 'bytes', figures: figures((slot) => (slot === 0 ? 100 : 10)) } as const;
    const violation = [move(2, 1, 16_370, 16_370)];
    expect(checkReshardOutcome(reshard(before, moved(before, violation), large), violation)).toMatch('it has taken');
  });

  it('allow moves on an empty store only if shards are added or removed', () => {
    const nothing = { by: 'keys', figures: snapshotSlotStats(1, [], []) } as const;
    const lopsided = mapOf({ 1: [[0, 99]], 2: [[100, SLOT_COUNT - 1]] });
    expect(checkReshardOutcome(reshard(lopsided, lopsided, nothing), [])).toBeNull();
    const moves = [move(2, 1, 100, HALF - 1)];
    expect(checkReshardOutcome(reshard(lopsided, moved(lopsided, moves), nothing), moves)).toBe(
      'no keys are held, and slots have moved',
    );
    const one = mapOf({ 1: FIRST, 2: SECOND });
    const last = [move(2, 1, HALF, SLOT_COUNT - 1)];
    expect(checkReshardOutcome(reshard(one, moved(one, last, [2]), nothing), last)).toBeNull();
  });
});

describe('the production planner', { tags: 'slow' }, () => {
  const weight = fc.constantFrom(0.01, 0.5, 1, 1, 2, 3.7, 100);
  const specs = fc.record({
    shards: fc.integer({ min: 1, max: 5 }),
    by: fc.constantFrom('slots' as const, 'bytes' as const, 'keys' as const),
    weights: fc.uniqueArray(fc.tuple(fc.integer({ min: 1, max: 5 }), weight), { selector: ([id]) => id, maxLength: 3 }),
    excludeShards: fc.uniqueArray(fc.integer({ min: 1, max: 3 }), { maxLength: 2 }),
    sizes: fc.array(fc.tuple(fc.integer({ min: 0, max: SLOT_COUNT - 1 }), fc.integer({ min: 1, max: 40_000 })), {
      maxLength: 60,
    }),
    cuts: fc.tuple(fc.integer({ min: 1, max: 8_000 }), fc.integer({ min: 8_001, max: SLOT_COUNT - 2 })),
  });

  it('passes these checks for random requests', async () => {
    let planned = 0;
    await fc.assert(
      fc.property(specs, ({ sizes, cuts: [a, b], ...spec }) => {
        const before = mapOf({ 1: [[0, a]], 2: [[a + 1, b]], 3: [[b + 1, SLOT_COUNT - 1]] });
        const stats = [...new Map(sizes)].map(([slot, bytes]) => ({ slot, bytes, keys: 1 + (bytes % 7) }));
        const request: ReshardSpec = { ...spec, replicas: null, figures: snapshotSlotStats(1, stats, []) };
        const drafted = draftReshard(before, 4, request);
        if (!drafted.ok) return;
        planned++;
        const { moves, newShards, retiring } = drafted.draft;
        const weights = new Map(spec.weights);
        const made = newShards.map(({ id, members }) => ({ ...before.shards[0]!, id, members, slots: [] }));
        const shards = [...before.shards, ...made].map((shard) => {
          return { ...shard, weight: weights.get(shard.id) ?? shard.weight };
        });
        const begun: ShardMap = { ...before, shards };
        const command = { ...spec, figures: request.figures ?? null };
        expect(checkReshardStart(reshard(before, begun, command))).toBeNull();
        expect(checkReshardOutcome(reshard(before, moved(begun, moves, retiring), command), moves)).toBeNull();
      }),
      { seed: 7, numRuns: 200 },
    );
    expect(planned).toBeGreaterThan(50);
  });
});

describe('checkDryRun', () => {
  const ROW = {
    weight: 1,
    excluded: false,
    keys_before: null,
    keys_after: null,
    bytes_before: null,
    bytes_after: null,
  };
  const row = (shard: string, slots_before: number, slots_after: number, other: Partial<typeof ROW> = {}) => ({
    ...ROW,
    shard,
    slots_before,
    slots_after,
    ...other,
  });
  const view = (balance: PlanView['balance'], other: Partial<PlanView> = {}): PlanView => {
    return { id: 'dry-run', state: 'planned', created: '', moves: [], ...(balance ? { balance } : {}), ...other };
  };
  const REQUEST: ReshardRequest = { shards: 2, dry_run: true };

  it('requires the preview to match the request', () => {
    const even = view([row('s1', 10_000, HALF), row('s2', 6_384, HALF)]);
    expect(checkDryRun(REQUEST, even)).toBeNull();
    expect(checkDryRun({ ...REQUEST, shards: 3 }, even)).toBe('2 shards are left, expected 3');
    expect(checkDryRun(REQUEST, view(even.balance, { state: 'running' }))).toBe('it is running');
    expect(checkDryRun({ ...REQUEST, weights: { s1: 2 } }, even)).toBe('s1 has weight 1, not 2');
  });

  it('requires unchanged excluded shards and full slot coverage', () => {
    const excluded = row('s1', 384, 384, { excluded: true });
    expect(
      checkDryRun({ ...REQUEST, shards: 3 }, view([excluded, row('s2', 9_000, 8_000), row('s3', 7_000, 8_000)])),
    ).toBeNull();
    const taken = view([{ ...excluded, slots_after: 300 }, row('s2', 16_000, 16_084)]);
    expect(checkDryRun(REQUEST, taken)).toBe('s1 is excluded, and would have 300 slots');
    expect(checkDryRun(REQUEST, view([row('s1', 10_000, HALF), row('s2', 6_384, 8_000)]))).toMatch(
      'come to 16192 slots',
    );
  });

  it('detects bytes moved to a shard above its share', () => {
    const bytes = (bytes_before: number, bytes_after: number) =>
      ({ bytes_before, bytes_after }) as unknown as typeof ROW;
    const request: ReshardRequest = { ...REQUEST, by: 'bytes' };
    const good = view([row('s1', HALF, HALF, bytes(900, 500)), row('s2', HALF, HALF, bytes(100, 500))]);
    expect(checkDryRun(request, good)).toBeNull();
    const bad = view([row('s1', HALF, HALF, bytes(900, 950)), row('s2', HALF, HALF, bytes(100, 50))]);
    expect(checkDryRun(request, bad)).toMatch('s1 had 900 and has 950, its share is 500.000: it has taken');
  });
});
