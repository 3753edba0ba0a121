/** Measuring the throughput of past plans and forecasting new ones. */

import { describe, expect, it } from 'vitest';
import {
  DRIVER_DEFAULTS,
  forecastOf,
  type PlanState,
  SLOT_COUNT,
  SlotSizes,
  type StoredReceipt,
  snapshotSlotStats,
  THROUGHPUT_DEFAULT,
  throughputOf,
} from '../../../src/shardctrl/index.ts';

import { MemoryController, receiptOf } from '../support/memory-controller.ts';

/** Independent of the default batch size. */
const DRIVER = { ...DRIVER_DEFAULTS, batchKeys: 1_000 };
const NO_LIMITS = { maxPauseMs: 5_000, maxRate: null };

const receipt = (fromMs: number, toMs: number, keys: number, pauseMs: number | null = 40): StoredReceipt => ({
  ...receiptOf({ keys, bytes: keys * 100, pauseMs }),
  move: 1,
  planMove: 'm1',
  slots: [],
  epoch: 2,
  startedMs: fromMs,
  publishedMs: toMs,
});

describe('throughputOf', () => {
  const ended = { id: 'p3', createdMs: 0, endedMs: 8_000, moves: [] as PlanState['moves'] } as PlanState;
  const { batchMs, keysPerSecond, bytesPerSecond } = THROUGHPUT_DEFAULT;

  it('returns null without timed receipts', () => {
    expect(throughputOf(ended, [])).toBeNull();
  });

  it('scales the defaults by the observed slowdown, counting overlapping batches once', () => {
    const throughput = throughputOf({ ...ended, fast: true }, [
      receipt(500, 1_500, 4_000),
      receipt(500, 1_560, 4_000),
      receipt(5_500, 6_500, 2_000),
    ])!;
    const expectedMs = 3 * batchMs + 10_000_000 / keysPerSecond + 1_000_000_000 / bytesPerSecond;
    const times = 2_060 / expectedMs;
    expect(throughput).toMatchObject({ plan: 'p3', batches: 3, isFast: true });
    expect(throughput.batchMs).toBeCloseTo(batchMs * times, 6);
    expect(throughput.keysPerSecond).toBeCloseTo(keysPerSecond / times, 6);
    expect(throughput.bytesPerSecond).toBeCloseTo(bytesPerSecond / times, 3);
  });

  it("attributes the throttle's delays to the keys, not to the batches", () => {
    const throughput = throughputOf(ended, [receipt(0, 4_000, 4_000), receipt(4_000, 8_000, 4_000)])!;
    expect(throughput.batchMs).toBe(2.5 * batchMs);
    const dataMs = 8_000_000 / throughput.keysPerSecond + 800_000_000 / throughput.bytesPerSecond;
    expect(2 * throughput.batchMs + dataMs).toBeCloseTo(8_000, 6);
  });

  it('measures the overhead before the first batch and after the last', () => {
    const receipts = [receipt(500, 600, 1), receipt(5_000, 6_000, 1)];
    expect(throughputOf(ended, receipts)).toMatchObject({ overheadMs: 2_500 });
    expect(throughputOf({ ...ended, endedMs: null }, receipts)).toMatchObject({
      overheadMs: THROUGHPUT_DEFAULT.overheadMs,
    });
  });

  it('reproduces the duration of the measured plan', () => {
    const receipts = [receipt(500, 900, 1_000), receipt(900, 1_700, 1_000)];
    const throughput = throughputOf({ ...ended, endedMs: 2_000 }, receipts)!;
    const stats = [0, 1].map((slot) => ({ slot, keys: 1_000, bytes: 100_000 }));
    const sizes = new SlotSizes(snapshotSlotStats(1, stats, []));
    const moves = [{ from: 1, to: 2, slots: [[0, 1]] as const }];
    expect(forecastOf(moves, sizes, throughput, DRIVER, NO_LIMITS)).toMatchObject({ batches: 2, durationMs: 2_000 });
  });

  it('reports the median and maximum pause', () => {
    const pauses = [90, 10, 30, null].map((pauseMs, i) => receipt(i * 100, i * 100 + 50, 1, pauseMs));
    expect(throughputOf(ended, pauses)).toMatchObject({ pauseMs: 30, longestPauseMs: 90 });
    expect(throughputOf(ended, [receipt(0, 10, 1, null)])).toMatchObject({
      pauseMs: THROUGHPUT_DEFAULT.pauseMs,
    });
  });
});

describe('forecastOf', () => {
  const sizes = new SlotSizes(
    snapshotSlotStats(
      1,
      Array.from({ length: 100 }, (_, slot) => ({ slot, keys: 100, bytes: 10_000 })),
      [[1_000, 1_099]],
    ),
  );
  const throughput = {
    ...THROUGHPUT_DEFAULT,
    overheadMs: 7,
    batchMs: 10,
    keysPerSecond: 1_000,
    bytesPerSecond: 1_000_000,
  };
  const move = (first: number, last: number) => ({ from: 1, to: 2, slots: [[first, last]] as const });

  it('adds up the costs of batches, keys and bytes', () => {
    // 10 batches of 10 slots; 10,000 keys take 10 s and 1 MB takes 1 s.
    expect(forecastOf([move(0, 99)], sizes, throughput, DRIVER, NO_LIMITS)).toEqual({
      batches: 10,
      durationMs: 11_107,
      medianPauseMs: throughput.pauseMs,
      maxPauseMs: throughput.longestPauseMs,
    });
    // Empty slots go 512 to a batch.
    expect(forecastOf([move(2_000, 2_999)], sizes, throughput, DRIVER, NO_LIMITS)).toMatchObject({
      batches: 2,
      durationMs: 27,
    });
  });

  it('respects the rate and pause limits', () => {
    const limits = { maxPauseMs: 30, maxRate: 50_000 };
    // A million bytes.
    expect(forecastOf([move(0, 99)], sizes, throughput, DRIVER, limits)).toEqual({
      batches: 10,
      durationMs: 20_007,
      medianPauseMs: 30,
      maxPauseMs: 30,
    });
    const wide = { maxPauseMs: 5_000, maxRate: 1e9 };
    expect(forecastOf([move(0, 99)], sizes, throughput, DRIVER, wide)).toMatchObject({ durationMs: 11_107 });
  });
});

describe('choice of the measured plan', () => {
  /** A million keys of 1 KiB. */
  const stats = Array.from({ length: SLOT_COUNT }, (_, slot) => ({ slot, keys: 61, bytes: 61 * 1024 }));
  const sizes = new SlotSizes(snapshotSlotStats(1, stats, []));
  const moves = [{ from: 1, to: 2, slots: [[0, SLOT_COUNT / 2 - 1]] as const }];

  async function forecastAfter(maxRate: number | null, batchMs: number, keys: number): Promise<number> {
    const controller = await MemoryController.cluster(3, 2);
    const limits = { maxPauseMs: 5_000, maxRate };
    controller.apply({ kind: 'move', slots: [[0, 9]], to: 2, downNodes: [], ...limits }, 10_000);
    const plan = controller.latest;
    const started = controller.apply({ kind: 'start_batch', plan: plan.id, planMove: 'm1', slots: [[0, 9]] }, 10_000);
    if (started.kind !== 'batch_started') throw new Error(JSON.stringify(started));
    const receipt = receiptOf({ keys, bytes: keys * 1_024 });
    controller.apply({ kind: 'publish', move: started.move, receipt }, 10_000 + batchMs);
    controller.apply({ kind: 'batch_done', move: started.move, pauseMs: 7 }, 10_100 + batchMs);
    controller.apply({ kind: 'plan_finished', plan: plan.id, warnings: [] }, 10_100 + batchMs);
    return forecastOf(moves, sizes, controller.machine.throughput() ?? THROUGHPUT_DEFAULT, DRIVER_DEFAULTS, NO_LIMITS)!
      .durationMs;
  }

  const usual = forecastOf(moves, sizes, THROUGHPUT_DEFAULT, DRIVER_DEFAULTS, NO_LIMITS)!.durationMs;

  it('ignores a rate-limited plan', async () => {
    // 1,000 keys of 1 KiB at 100 KiB/s: ten seconds.
    expect((await forecastAfter(100 * 1_024, 10_000, 1_000)) / usual).toBeLessThan(4);
  });

  it('ignores a plan that moved very few keys', async () => {
    expect((await forecastAfter(null, 2_000, 10)) / usual).toBeLessThan(4);
  });

  const NIGHT_MS = 12 * 3_600_000;

  /** Moves half of a 20-slot plan in one second, then pauses it. */
  async function pausedOverNight() {
    const controller = await MemoryController.cluster(3, 2);
    controller.apply({ kind: 'move', slots: [[0, 19]], to: 2, downNodes: [], ...NO_LIMITS }, 10_000);
    const { id } = controller.latest;
    const started = controller.apply({ kind: 'start_batch', plan: id, planMove: 'm1', slots: [[0, 9]] }, 10_000);
    if (started.kind !== 'batch_started') throw new Error(JSON.stringify(started));
    controller.apply(
      { kind: 'publish', move: started.move, receipt: receiptOf({ keys: 4_000, bytes: 400_000 }) },
      11_000,
    );
    controller.apply({ kind: 'batch_done', move: started.move, pauseMs: 7 }, 11_100);
    controller.apply({ kind: 'plan_control', plan: id, action: 'pause' }, 11_200);
    return { controller, id };
  }

  it('ignores a long pause before a plan was cancelled', async () => {
    const { controller, id } = await pausedOverNight();
    controller.apply({ kind: 'plan_control', plan: id, action: 'cancel' }, NIGHT_MS);
    controller.apply({ kind: 'plan_finished', plan: id, warnings: [] }, NIGHT_MS + 10);
    const sizes = new SlotSizes(snapshotSlotStats(1, [{ slot: 12, keys: 10, bytes: 100 }], []));
    const moves = [{ from: 1, to: 2, slots: [[12, 12]] as const }];
    const forecast = forecastOf(
      moves,
      sizes,
      controller.machine.throughput() ?? THROUGHPUT_DEFAULT,
      DRIVER_DEFAULTS,
      NO_LIMITS,
    )!;
    expect(forecast.durationMs).toBeLessThan(60_000);
  });

  it.each([
    ['before its first batch', NIGHT_MS, 0],
    ['after its last', 0, NIGHT_MS],
  ])('ignores a long wait of a plan %s', async (_, beforeMs, afterMs) => {
    const controller = await MemoryController.cluster(3, 2);
    controller.apply({ kind: 'move', slots: [[0, 9]], to: 2, downNodes: [], ...NO_LIMITS }, 10_000);
    const { id } = controller.latest;
    const begunMs = 11_000 + beforeMs;
    const started = controller.apply({ kind: 'start_batch', plan: id, planMove: 'm1', slots: [[0, 9]] }, begunMs);
    if (started.kind !== 'batch_started') throw new Error(JSON.stringify(started));
    const receipt = receiptOf({ keys: 4_000, bytes: 400_000 });
    controller.apply({ kind: 'publish', move: started.move, receipt }, begunMs + 1_000);
    controller.apply({ kind: 'batch_done', move: started.move, pauseMs: 7 }, begunMs + 1_100);
    controller.apply({ kind: 'plan_finished', plan: id, warnings: [] }, begunMs + 1_200 + afterMs);
    expect(controller.latest.status).toBe('done');
    expect(controller.machine.throughput()).toMatchObject({ plan: id });
    expect(controller.machine.throughput()!.overheadMs).toBeLessThan(60_000);
  });
});
