/** Forecasts of plans that split, copy under load, or relocate replicas. */

import { expect, it } from 'vitest';
import {
  atDistance,
  draftReshard,
  forecastDraft,
  SLOT_COUNT,
  SlotSizes,
  SPLIT_COST_DEFAULT,
  snapshotSlotStats,
  THROUGHPUT_DEFAULT,
} from '../../../src/shardctrl/index.ts';
import { MemoryController, nodesOf, receiptOf } from '../support/memory-controller.ts';

/** `rowMs` is the time that the throttle allows per key, each of which has one byte. */
async function forecast(
  from: number,
  shards: number,
  { keysPerSlot = 10, rowMs = 0, nodes = 3, fast = false, throughput = THROUGHPUT_DEFAULT } = {},
) {
  const map = { ...(await MemoryController.cluster(3, from)).map, nodes: nodesOf(nodes) };
  const stats = Array.from({ length: SLOT_COUNT }, (_, slot) => ({ slot, keys: keysPerSlot, bytes: keysPerSlot }));
  const figures = snapshotSlotStats(1, stats, []);
  const result = draftReshard(map, from + 1, { shards, replicas: null, figures, splitSources: [1, 2, 3] });
  if (!result.ok) throw new Error(result.missing);
  return forecastDraft(result.draft, {
    map,
    sizes: new SlotSizes(figures),
    throughput,
    limits: { maxPauseMs: 5_000, maxRate: null, fast },
    throttle: {
      isLimiting: rowMs > 0,
      forecastMs: (_, { bytes }) => bytes * rowMs,
    },
  })!;
}

const durationMs = async (...args: Parameters<typeof forecast>) => (await forecast(...args)).durationMs;

it.each([
  [2, 4, 2],
  [3, 6, 3],
  [1, 8, 7],
])('splits %i shards into %i in %i rounds at any size', async (from, to, rounds) => {
  expect(await durationMs(from, to, { keysPerSlot: 1e6 })).toBe(rounds * SPLIT_COST_DEFAULT.durationMs);
});

it('does not throttle a split', async () => {
  expect(await durationMs(2, 4, { keysPerSlot: 1e6, rowMs: 1 })).toBe(await durationMs(2, 4));
});

it('copies no faster than the throttle allows', async () => {
  expect(await durationMs(2, 1)).toBeLessThan(81_920);
  expect(await durationMs(2, 1, { rowMs: 1 })).toBe(1.25 * 81_920);
});

it('gives a range from below the idle duration to that of a slow throttle and busy writers', async () => {
  const { shortestMs, durationMs: expectedMs, longestMs } = await forecast(2, 1, { rowMs: 1 });
  expect(shortestMs).toBeLessThan(await durationMs(2, 1));
  expect(expectedMs).toBe(1.25 * 81_920);
  expect(longestMs).toBe(4 * expectedMs);
});

it('is within a factor of two of a measured merge of 96,000 keys at round trips of 80 ms, which took 30 s', async () => {
  const throughput = atDistance(THROUGHPUT_DEFAULT, 80);
  for (const fast of [false, true]) {
    const predictedMs = await durationMs(2, 1, { keysPerSlot: 12, throughput, fast });
    expect(Math.abs(Math.log2(predictedMs / 30_000))).toBeLessThan(1);
  }
});

it('is within a factor of two of a measured merge without clients, which copied 500,000 keys in 16 s', async () => {
  expect(Math.abs(Math.log2((await durationMs(2, 1, { keysPerSlot: 61 })) / 16_000))).toBeLessThan(1);
});

it('allows for a busy machine, on which a first merge took three times as long as predicted', async () => {
  const { durationMs: expectedMs, longestMs } = await forecast(2, 1);
  expect(longestMs).toBeGreaterThan(3 * expectedMs);
});

it('ignores the throttle for a fast plan', async () => {
  expect(await forecast(2, 1, { rowMs: 1, fast: true })).toEqual(await forecast(2, 1));
});

it('learns from a slow plan how long a fast plan takes, unless the slow plan was throttled', async () => {
  const throttled = { ...THROUGHPUT_DEFAULT, plan: 'p1', keysPerSecond: THROUGHPUT_DEFAULT.keysPerSecond / 4 };
  const defaultMs = await durationMs(2, 1, { fast: true });
  expect(await durationMs(2, 1, { fast: true, throughput: throttled })).toBe(defaultMs);
  const unthrottled = { ...throttled, isFast: true } as const;
  expect(await durationMs(2, 1, { fast: true, throughput: unthrottled })).toBeGreaterThan(2 * defaultMs);
});

it('adds a snapshot for each replica that is relocated', async () => {
  expect(await durationMs(1, 2, { nodes: 6, rowMs: 1 })).toBeGreaterThan(3 * 81_920);
});

it('measures a split, and does not take it for a fast copy', async () => {
  const controller = await MemoryController.open();
  controller.apply({ kind: 'init', clusterId: 'c', nodes: nodesOf(3), shards: 1, replicas: 3 });
  controller.apply({ kind: 'reshard', shards: 2, splitSources: [1] });
  controller.apply({ kind: 'start_batch', plan: 'p1', planMove: 'm1', slots: [[8_192, 16_383]] }, 2_000);
  controller.apply({ kind: 'publish', move: controller.index, receipt: receiptOf({ keys: 1e6, pauseMs: 40 }) }, 2_300);
  const split = { plan: 'p1', durationMs: 300, pauseMs: 40 };
  expect(controller.machine.throughput()).toEqual({ ...THROUGHPUT_DEFAULT, split });
});
