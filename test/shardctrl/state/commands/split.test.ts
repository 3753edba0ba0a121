/** The controller's record of a split. */

import { expect, it } from 'vitest';
import { DRIVER_ENDED, firstSlots, groupOf, nodesOf } from '../../../../src/shardctrl/index.ts';
import { LEVEL_6 } from '../../../../src/shardctrl/model/feature-level.ts';
import { MemoryController, nodesOf as nodeEntries, receiptOf } from '../../support/memory-controller.ts';

const RESHARD = { kind: 'reshard', shards: 3, splitSources: [1] } as const;

/** Plans to split s3 off s1 (m1) and to copy more slots to it from s2 (m2). */
async function planned(level?: number) {
  const controller = await MemoryController.open();
  controller.apply({
    kind: 'init',
    clusterId: 'c',
    nodes: nodeEntries(3),
    shards: 2,
    replicas: 3,
    ...(level && { level }),
  });
  controller.apply(RESHARD);
  return {
    controller,
    shard: (id: number) => groupOf(controller.map, id)!,
    start: (move = 0, slots = controller.latest.moves[move]!.slots) =>
      controller.apply({ kind: 'start_batch', plan: 'p1', planMove: `m${move + 1}`, slots }).kind,
    shrink: (group: number) =>
      controller.apply({ kind: 'change_members', group, add: [], remove: ['n2'], cause: 'test' }).kind,
  };
}

it('never lets the new shard bootstrap itself, or receive a copy before its split', async () => {
  const { controller, shard, start } = await planned();
  expect(shard(3)).toMatchObject({ splitFrom: 1, hasInitialMembers: false, slots: [] });
  expect(start(1)).toBe('nothing');
  expect(start(0, firstSlots(controller.latest.moves[0]!.slots, 5))).toBe('nothing');
  expect(start()).toBe('batch_started');
  controller.apply({ kind: 'publish', move: controller.index, receipt: receiptOf() });
  expect(shard(3)).not.toHaveProperty('splitFrom');
  expect(shard(3).hasInitialMembers).toBe(false);
  expect(start(1)).toBe('batch_started');
  expect((await controller.reopened()).map).toEqual(controller.map);
});

it('holds the members of the new shard until the split is published', async () => {
  const { controller, shard, start, shrink } = await planned();
  start();
  const move = controller.index;
  expect([1, 3].map(shrink)).toEqual(['change_started', 'change_conflict']);
  controller.apply({ kind: 'members_changed', change: move + 1 });
  expect([1, 3].map((id) => shard(id).members.length)).toEqual([2, 3]);
  controller.apply({ kind: 'publish', move, receipt: receiptOf() });
  expect(shrink(3)).toBe('change_started');
});

it("follows a change of the source's members until the split starts", async () => {
  const { controller, shard, start, shrink } = await planned();
  expect(shrink(1)).toBe('change_started');
  const change = controller.index;
  expect(start()).toBe('nothing');
  controller.apply({ kind: 'members_changed', change });
  expect(nodesOf(shard(3)).toSorted()).toEqual(['n1', 'n3']);
  expect(start()).toBe('batch_started');
});

it('replaces the new shard after an aborted attempt, in the map and in the plan', async () => {
  const { controller, shard, start } = await planned();
  start();
  const move = controller.index;
  controller.apply({ kind: 'cancel_batch', move, reason: DRIVER_ENDED });
  controller.apply({ kind: 'batch_aborted', move, pauseMs: null });
  expect([controller.machine.retired(), shard(4).splitFrom]).toEqual([[3], 1]);
  const { moves, newShards, shares, balance } = controller.latest;
  expect([moves.map(({ to }) => to), newShards.map(({ id }) => id)]).toEqual([[4, 4], [4]]);
  expect([shares.at(-1)![0], balance.at(-1)!.shard]).toEqual([4, 4]);
  expect((await controller.reopened()).latest).toEqual(controller.latest);
  expect(start()).toBe('batch_started');
});

it('retires the new shard if the plan ends before its split', async () => {
  const { controller } = await planned();
  controller.apply({ kind: 'plan_control', plan: 'p1', action: 'cancel' });
  controller.apply({ kind: 'plan_finished', plan: 'p1', warnings: [] });
  expect(controller.map.shards.map(({ id }) => id)).toEqual([1, 2]);
  expect(controller.machine.retired()).toEqual([3]);
});

it('replaces a new shard only while it cannot own a slot', async () => {
  const { controller, start } = await planned(LEVEL_6);
  const replace = (shard: number, unfrozen: number[] = []) =>
    controller.apply({ kind: 'replace_new_shard', shard, unfrozen }).kind;
  expect([replace(1), replace(3), replace(3)]).toEqual(['nothing', 'ok', 'nothing']);
  start();
  const move = controller.index;
  expect([replace(4), replace(4, [move])]).toEqual(['nothing', 'nothing']);
  controller.apply({ kind: 'cancel_batch', move, reason: 'no leader' });
  expect([replace(4), replace(4, [move])]).toEqual(['nothing', 'ok']);
  expect(controller.latest.moves).toMatchObject([{ to: 5, failures: 1 }, { to: 5 }]);
  start();
  controller.apply({ kind: 'publish', move: controller.index, receipt: receiptOf() });
  expect([replace(5), controller.machine.retired()]).toEqual(['nothing', [3, 4]]);
});
