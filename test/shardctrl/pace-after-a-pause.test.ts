/** A plan that an operator paused over night tells nothing of how long the next one takes. */
import { expect, it } from 'vitest';
import {
  DRIVER_DEFAULTS,
  forecastOf,
  SlotSizes,
  snapshotSlotStats,
  THROUGHPUT_DEFAULT,
} from '../../src/shardctrl/index.js';
import { MemoryController, receiptOf } from './memory-controller.js';

const NIGHT_MS = 12 * 3_600_000;
const FREE = { max_pause_ms: null, maxRate: null };

/** Half of a plan of 20 slots is moved in a second; then it is paused for a night. */
async function pausedOverNight() {
  const controller = await MemoryController.cluster(3, 2);
  controller.apply({ kind: 'move', slots: [[0, 19]], to: 2, downNodes: [], ...FREE }, 10_000);
  const { id } = controller.latest;
  const started = controller.apply({ kind: 'start_batch', plan: id, planMove: 'm1', slots: [[0, 9]] }, 10_000);
  if (started.kind !== 'batch_started') throw new Error(JSON.stringify(started));
  controller.apply(
    { kind: 'publish', move: started.move, receipt: receiptOf({ keys: 4_000, bytes: 400_000 }) },
    11_000,
  );
  controller.apply({ kind: 'batch_done', move: started.move, pause_ms: 7 }, 11_100);
  controller.apply({ kind: 'plan_control', plan: id, action: 'pause' }, 11_200);
  return { controller, id };
}

it('the forecast of the next plan does not hold the night against it', async () => {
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
    FREE,
  )!;
  expect(forecast.durationMs).toBeLessThan(60_000);
});

it.each([
  ['before its first batch', NIGHT_MS, 0],
  ['after its last', 0, NIGHT_MS],
])('nor that of a plan that has waited for a night %s, and then was carried out', async (_, beforeMs, afterMs) => {
  const controller = await MemoryController.cluster(3, 2);
  controller.apply({ kind: 'move', slots: [[0, 9]], to: 2, downNodes: [], ...FREE }, 10_000);
  const { id } = controller.latest;
  const begunMs = 11_000 + beforeMs;
  const started = controller.apply({ kind: 'start_batch', plan: id, planMove: 'm1', slots: [[0, 9]] }, begunMs);
  if (started.kind !== 'batch_started') throw new Error(JSON.stringify(started));
  const receipt = receiptOf({ keys: 4_000, bytes: 400_000 });
  controller.apply({ kind: 'publish', move: started.move, receipt }, begunMs + 1_000);
  controller.apply({ kind: 'batch_done', move: started.move, pause_ms: 7 }, begunMs + 1_100);
  controller.apply({ kind: 'plan_finished', plan: id, warnings: [] }, begunMs + 1_200 + afterMs);
  expect(controller.latest.status).toBe('done');
  expect(controller.machine.throughput()).toMatchObject({ plan: id });
  expect(controller.machine.throughput()!.around_ms).toBeLessThan(60_000);
});
