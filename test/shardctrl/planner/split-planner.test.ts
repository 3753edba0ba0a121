/** Which moves of a reshard are splits, and where the new shards end up. */

import { describe, expect, it } from 'vitest';
import {
  countSlots,
  draftReshard,
  formatSlots,
  nodesOf,
  type ReshardSpec,
  SLOT_COUNT,
  snapshotSlotStats,
} from '../../../src/shardctrl/index.ts';
import { MemoryController, nodesOf as nodeEntries } from '../support/memory-controller.ts';

/** Starts from `from` shards on three nodes, to which empty nodes have been added. */
async function draft(from: number, shards: number, spec: Partial<ReshardSpec> = {}, nodes = 3) {
  const map = { ...(await MemoryController.cluster(3, from)).map, nodes: nodeEntries(nodes) };
  const splitSources = map.shards.map(({ id }) => id);
  const result = draftReshard(map, from + 1, { shards, replicas: null, splitSources, ...spec });
  if (!result.ok) throw new Error(result.missing);
  const methods = result.draft.moves.map((move) => `${move.split ? 'split' : 'copy'} ${move.from}→${move.to}`);
  return { ...result.draft, methods };
}

describe('choice of splits', () => {
  it.each([
    [2, 4],
    [1, 8],
    [2, 6],
    [3, 6],
    [3, 9],
    [5, 15],
    [7, 28],
  ])('grows from %i to %i shards without copying', async (from, to) => {
    const { moves, resizes, shares } = await draft(from, to);
    expect(moves.map(({ split }) => split)).toEqual(Array(to - from).fill(true));
    expect(resizes).toEqual([]);
    for (const [, slots] of shares) expect(Math.abs(slots - SLOT_COUNT / to)).toBeLessThan(1);
  });

  it('splits the largest part of each new shard and copies the rest', async () => {
    expect((await draft(2, 3)).methods).toEqual(['copy 1→3', 'split 2→3']);
    const { moves } = await draft(3, 5);
    expect(moves.filter(({ split }) => split).map(({ slots }) => countSlots(slots))).toEqual([2_184, 2_185]);
  });

  it('goes by size in a reshard by bytes', async () => {
    const stats = Array.from({ length: SLOT_COUNT }, (_, slot) => ({ slot, keys: 1, bytes: slot < 8_192 ? 30 : 20 }));
    const figures = snapshotSlotStats(1, stats, []);
    expect((await draft(2, 4, { by: 'bytes', figures })).methods).toEqual(['split 1→3', 'copy 1→4', 'split 2→4']);
  });

  it.each([
    ['that is not allowed', { splitSources: [] }],
    ['on an excluded node', { excludeNodes: ['n1'] }],
    ['without a quorum', { downNodes: ['n1', 'n2'] }],
  ])('copies from a source %s', async (_, spec) => {
    expect(await draft(1, 2, spec, 6)).toMatchObject({ methods: ['copy 1→2'], resizes: [] });
  });

  it('never splits into an existing shard', async () => {
    expect((await draft(2, 1)).methods).toEqual(['copy 2→1']);
  });
});

describe('a split by bytes of a sparse shard', () => {
  function halve(bytesOf: (slot: number) => number) {
    const slots = Array.from({ length: SLOT_COUNT / 4 }, (_, i) => 4 * i + 1);
    const stats = slots.map((slot) => ({ slot, keys: 1, bytes: bytesOf(slot) }));
    return draft(1, 2, { by: 'bytes', figures: snapshotSlotStats(1, stats, []) });
  }

  it('cuts once, at the median', async () => {
    const { moves, warnings } = await halve((slot) => (slot < 4_096 ? 3_000 : 1_000));
    expect(moves.map(({ slots }) => formatSlots(slots))).toEqual(['4097-16383']);
    expect(warnings.join()).not.toContain('hold no bytes');
  });

  it('cuts around a huge slot', async () => {
    const { moves } = await halve((slot) => (slot === 9_001 ? 1e9 : 1_000));
    expect(moves.map(({ slots }) => formatSlots(slots))).toEqual(['0-9000,9005-16383']);
  });
});

describe('placement after a split', () => {
  it('relocates new shards to added nodes', async () => {
    const { resizes, newShards } = await draft(2, 4, {}, 6);
    expect(resizes.map(({ after }) => after)).toEqual(newShards.map(nodesOf));
    expect(resizes.map(({ before, after }) => `${before.toSorted()} ${after.toSorted()}`)).toEqual(
      Array(2).fill('n1,n2,n3 n4,n5,n6'),
    );
  });

  it('leaves a new shard on the nodes of its source if others are no better', async () => {
    const { map } = await MemoryController.cluster(6, 2);
    const spec = { shards: 3, replicas: null, excludeShards: [1], splitSources: [2] };
    expect(draftReshard(map, 3, spec)).toMatchObject({ draft: { moves: [{ split: true }], resizes: [] } });
  });

  it('gives the source and the new shard the requested number of replicas', async () => {
    const { resizes } = await draft(1, 2, { replicas: 5 }, 5);
    expect(resizes.map(({ shard, before, after }) => [shard, before.length, after.length])).toEqual([
      [1, 3, 5],
      [2, 3, 5],
    ]);
  });
});
