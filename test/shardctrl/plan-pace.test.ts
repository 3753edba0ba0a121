/** A plan that was held to a rate, or moved next to nothing, tells nothing of how long an unlimited one takes. */
import { expect, it } from 'vitest';
import {
  DRIVER_DEFAULTS,
  forecastOf,
  SLOT_COUNT,
  SlotSizes,
  snapshotSlotStats,
  THROUGHPUT_DEFAULT,
} from '../../src/shardctrl/index.js';
import { MemoryController, receiptOf } from './memory-controller.js';

/** A million keys of 1 KiB. */
const stats = Array.from({ length: SLOT_COUNT }, (_, slot) => ({ slot, keys: 61, bytes: 61 * 1024 }));
const sizes = new SlotSizes(snapshotSlotStats(1, stats, []));
const moves = [{ from: 1, to: 2, slots: [[0, SLOT_COUNT / 2 - 1]] as const }];
const FREE = { max_pause_ms: null, maxRate: null };

async function forecastAfter(maxRate: number | null, batchMs: number, keys: number): Promise<number> {
  const controller = await MemoryController.cluster(3, 2);
  const limits = { max_pause_ms: null, maxRate };
  controller.apply({ kind: 'move', slots: [[0, 9]], to: 2, downNodes: [], ...limits }, 10_000);
  const plan = controller.latest;
  const started = controller.apply({ kind: 'start_batch', plan: plan.id, planMove: 'm1', slots: [[0, 9]] }, 10_000);
  if (started.kind !== 'batch_started') throw new Error(JSON.stringify(started));
  const receipt = receiptOf({ keys, bytes: keys * 1_024 });
  controller.apply({ kind: 'publish', move: started.move, receipt }, 10_000 + batchMs);
  controller.apply({ kind: 'batch_done', move: started.move, pause_ms: 7 }, 10_100 + batchMs);
  controller.apply({ kind: 'plan_finished', plan: plan.id, warnings: [] }, 10_100 + batchMs);
  return forecastOf(moves, sizes, controller.machine.throughput() ?? THROUGHPUT_DEFAULT, DRIVER_DEFAULTS, FREE)!
    .durationMs;
}

const usual = forecastOf(moves, sizes, THROUGHPUT_DEFAULT, DRIVER_DEFAULTS, FREE)!.durationMs;

it('after a plan that was held to 100 KiB/s', async () => {
  // 1,000 keys of 1 KiB at 100 KiB/s: ten seconds.
  expect((await forecastAfter(100 * 1_024, 10_000, 1_000)) / usual).toBeLessThan(4);
});

it('after a plan that moved ten keys and had to wait for two seconds', async () => {
  expect((await forecastAfter(null, 2_000, 10)) / usual).toBeLessThan(4);
});
