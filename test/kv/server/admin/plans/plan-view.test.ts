/** The progress that the API reports for a plan. */
import { describe, expect, it } from 'vitest';
import { planView } from '../../../../../src/kv/server/admin/plans/plan-view.ts';
import { countSlots, eachSlot, LEVEL_5, NEWEST_LEVEL, slotsOf } from '../../../../../src/shardctrl/index.ts';
import { MemoryController, nodesOf, receiptOf } from '../../../../shardctrl/support/memory-controller.ts';

const CLOCK = { nowMs: () => 12_000, dateOf: String };

/** Starts a move of slots 0-99 and publishes those up to `lastSlot`. */
async function published(lastSlot: number) {
  const controller = await MemoryController.cluster(3, 2);
  controller.apply({ kind: 'move', slots: [[0, 99]], to: 2 }, 10_000);
  const started = controller.apply({ kind: 'start_batch', plan: 'p1', planMove: 'm1', slots: [[0, lastSlot]] }, 10_000);
  if (started.kind !== 'batch_started') throw new Error(JSON.stringify(started));
  controller.apply({ kind: 'publish', move: started.move, receipt: receiptOf() }, 11_000);
  const view = (batches = controller.machine.batches()) => planView(controller.latest, batches, CLOCK);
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
  const view = planView(controller.latest, [], CLOCK);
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

describe('a plan that is cancelled during a change of replicas', () => {
  /** Cancels a change of two shards to four replicas, after it has begun for s1. */
  async function cancelled(level = NEWEST_LEVEL) {
    const controller = await MemoryController.open();
    controller.apply({ kind: 'init', clusterId: 'c', nodes: nodesOf(4), shards: 2, replicas: 3, level });
    controller.apply({ kind: 'reshard', shards: 2, replicas: 4 });
    const { before, after } = controller.latest.resizes![0]!;
    const add = after.filter((node) => !before.includes(node));
    controller.apply({ kind: 'change_members', group: 1, add, remove: [], replicas: 4, cause: 'plan p1' });
    const change = controller.index;
    controller.apply({ kind: 'plan_control', plan: 'p1', action: 'cancel' });
    controller.apply({ kind: 'plan_finished', plan: 'p1', warnings: [] });
    const phases = () => planView(controller.machine.plan('p1')!, [], CLOCK).replica_changes!.map(({ phase }) => phase);
    return { controller, change, phases };
  }

  it('follows that change to its end, also after the next plan has started', async () => {
    const { controller, change, phases } = await cancelled();
    expect(phases()).toEqual(['changing', 'cancelled']);
    controller.apply({ kind: 'undo_plan', plan: 'p1' });
    controller.apply({ kind: 'members_changed', change });
    expect(phases()).toEqual(['done', 'cancelled']);
  });

  it('does not count a change that is given up, or a later one', async () => {
    const { controller, change, phases } = await cancelled();
    const { before, after } = controller.latest.resizes![0]!;
    controller.apply({ kind: 'give_up_members', change, reason: 'the node is down' });
    controller.apply({ kind: 'members_changed', change });
    const add = after.filter((node) => !before.includes(node));
    controller.apply({ kind: 'change_members', group: 1, add, remove: [], replicas: 4, cause: 'an operator' });
    controller.apply({ kind: 'members_changed', change: controller.index });
    expect(phases()).toEqual(['cancelled', 'cancelled']);
  });

  it('stores nothing more below level 6, and does not claim an outcome', async () => {
    const { controller, change, phases } = await cancelled(LEVEL_5);
    controller.apply({ kind: 'members_changed', change });
    expect(controller.latest.resizes!.map(({ phase }) => phase)).toEqual(['changing', 'waiting']);
    expect(phases()).toEqual(['unknown', 'cancelled']);
  });
});

it('names the nodes on which a cancelled plan has left a shard that it split off', async () => {
  const controller = await MemoryController.open();
  controller.apply({ kind: 'init', clusterId: 'c', nodes: nodesOf(6), shards: 1, replicas: 3, level: NEWEST_LEVEL });
  controller.apply({ kind: 'reshard', shards: 2, splitSources: [1] });
  const { slots } = controller.latest.moves[0]!;
  const started = controller.apply({ kind: 'start_batch', plan: 'p1', planMove: 'm1', slots });
  if (started.kind !== 'batch_started') throw new Error(JSON.stringify(started));
  controller.apply({ kind: 'publish', move: started.move, receipt: receiptOf() });
  controller.apply({ kind: 'batch_done', move: started.move, pauseMs: null });
  controller.apply({ kind: 'plan_control', plan: 'p1', action: 'cancel' });
  controller.apply({ kind: 'plan_finished', plan: 'p1', warnings: [] });
  const members = controller.map.shards[1]!.members.map(({ node }) => node);
  expect(planView(controller.latest, [], CLOCK).new_shards![0]!.members.toSorted()).toEqual(members.toSorted());
});
