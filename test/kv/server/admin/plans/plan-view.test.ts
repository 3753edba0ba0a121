/** The progress that the API reports for a plan. */
import { expect, it } from 'vitest';
import { planView } from '../../../../../src/kv/server/admin/plans/plan-view.js';
import { MemoryController, receiptOf } from '../../../../shardctrl/support/memory-controller.js';

/** Starts a move of slots 0-99 and publishes those up to `lastSlot`. */
async function published(lastSlot: number) {
  const controller = await MemoryController.cluster(3, 2);
  controller.apply({ kind: 'move', slots: [[0, 99]], to: 2 }, 10_000);
  const started = controller.apply({ kind: 'start_batch', plan: 'p1', planMove: 'm1', slots: [[0, lastSlot]] }, 10_000);
  if (started.kind !== 'batch_started') throw new Error(JSON.stringify(started));
  controller.apply({ kind: 'publish', move: started.move, receipt: receiptOf() }, 11_000);
  const view = (batches = controller.machine.batches()) =>
    planView(controller.latest, batches, { nowMs: () => 12_000, dateOf: String });
  return { controller, view };
}

it('gives no rate or estimate once all slots have moved', async () => {
  const { view } = await published(99);
  expect(view().moves[0]).toMatchObject({ phase: 'purging', rate: null, eta_ms: null });
});

it('counts the batches that a paused plan is still finishing', async () => {
  const { controller, view } = await published(9);
  controller.apply({ kind: 'plan_control', plan: 'p1', action: 'pause' }, 11_000);
  expect([view().batches_in_flight, view([]).batches_in_flight]).toEqual([1, 0]);
});
