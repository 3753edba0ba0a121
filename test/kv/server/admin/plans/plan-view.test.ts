/** The progress that the API reports for a plan. */
import { expect, it } from 'vitest';
import { planView } from '../../../../../src/kv/server/admin/plans/plan-view.ts';
import { countSlots, eachSlot, NEWEST_LEVEL, slotsOf } from '../../../../../src/shardctrl/index.ts';
import { MemoryController, nodesOf, receiptOf } from '../../../../shardctrl/support/memory-controller.ts';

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

/** Starts a reshard, publishes the given number of slots of each move, and stops the plan. */
async function stopped(from: number, to: number, slotCounts: readonly number[], how: 'cancelled' | 'failed') {
  const controller = await MemoryController.open();
  controller.apply({
    kind: 'init',
    clusterId: 'c',
    nodes: nodesOf(3),
    shards: from,
    replicas: null,
    level: NEWEST_LEVEL,
  });
  controller.apply({ kind: 'reshard', shards: to }, 10_000);
  for (const [i, count] of slotCounts.entries()) {
    const { id, slots: all } = controller.latest.moves[i]!;
    const slots = slotsOf([...eachSlot(all)].slice(0, count));
    const started = controller.apply({ kind: 'start_batch', plan: 'p1', planMove: id, slots }, 10_000);
    if (started.kind !== 'batch_started') throw new Error(JSON.stringify(started));
    controller.apply({ kind: 'publish', move: started.move, receipt: receiptOf() }, 11_000);
    controller.apply({ kind: 'batch_done', move: started.move, pauseMs: null }, 11_000);
  }
  if (how === 'failed') controller.apply({ kind: 'plan_failed', plan: 'p1', reason: 'no space' }, 11_000);
  else controller.apply({ kind: 'plan_control', plan: 'p1', action: 'cancel' }, 11_000);
  controller.apply({ kind: 'plan_finished', plan: 'p1', warnings: [] }, 11_000);
  const view = planView(controller.latest, [], { nowMs: () => 12_000, dateOf: String });
  return { view, shards: controller.machine.map()!.shards };
}

it.each([
  { from: 2, to: 1, moved: [], how: 'cancelled', created: [], retired: [] },
  { from: 3, to: 1, moved: [16_384, 10], how: 'failed', created: [], retired: ['s1'] },
  { from: 1, to: 3, moved: [10], how: 'cancelled', created: ['s2'], retired: [] },
] as const)('reports what a $how plan from $from to $to shards has reached', async (plan) => {
  const { view, shards } = await stopped(plan.from, plan.to, plan.moved, plan.how);
  const shares = Object.fromEntries(shards.map(({ id, slots }) => [`s${id}`, countSlots(slots)]));
  expect(view).toMatchObject({ state: plan.how, retired_shards: plan.retired });
  expect(view.new_shards!.map(({ id }) => id)).toEqual(plan.created);
  expect(view.shares).toEqual(shares);
  expect(Object.fromEntries(view.balance!.map(({ shard, slots_after }) => [shard, slots_after]))).toEqual({
    ...shares,
    ...Object.fromEntries(plan.retired.map((shard) => [shard, 0])),
  });
});
