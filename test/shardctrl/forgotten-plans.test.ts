/** What the controller's state keeps for ever: a summary of old plans, not what each shard had then. */
import { expect, it } from 'vitest';
import type { ControllerCommand } from '../../src/shardctrl/index.js';
import { RowKind } from '../../src/shardctrl/state/controller-rows.js';
import { PLANS_KEPT } from '../../src/shardctrl/state/controller-state.js';
import { carryOut, MemoryController, receiptOf } from './memory-controller.js';

/** As builds wrote it to which each plan was one for itself. */
const earlier = (command: ControllerCommand): Buffer =>
  Buffer.from(`\x01${JSON.stringify({ stamp_ms: 1_000, command })}`);

it('a plan that is forgotten takes no room for each shard that there was', async () => {
  const controller = await MemoryController.cluster(3, 256);
  const asked = 10;
  for (let i = 0; i < PLANS_KEPT + asked; i++) controller.applyBytes(earlier({ kind: 'reshard', shards: 256 }));
  expect(controller.latest.id).toBe(`p${PLANS_KEPT + asked}`);
  expect(controller.machine.plan('p1')).toMatchObject({ status: 'done', forgotten: true });
  for (let i = 1; i <= asked; i++) expect(JSON.stringify(controller.machine.plan(`p${i}`)).length).toBeLessThan(1_000);
  expect((await controller.reopened()).machine.stateHash()).toBe(controller.machine.stateHash());
});

it('what a script asks for every few minutes, and is so already, is one plan and pushes out no receipts', async () => {
  const controller = await MemoryController.cluster(3, 1);
  const ask = () => controller.apply({ kind: 'reshard', shards: 2 });
  ask();
  carryOut(controller);
  for (let i = 0; i < PLANS_KEPT; i++) {
    controller.nowMs += 300_000;
    expect(ask()).toEqual({ kind: 'plan_started', plan: 'p2', done: true });
  }
  expect(controller.machine.receipts('p1')).toHaveLength(1);
  expect(controller.machine.history().map(({ id }) => id)).toEqual(['p2', 'p1']);
  expect(controller.latest.created_ms).toBe(controller.nowMs);
  expect((await controller.reopened()).machine.stateHash()).toBe(controller.machine.stateHash());
  controller.apply({ kind: 'move', slots: [[0, 9]], to: 2 });
  expect(controller.latest.id).toBe('p3');
});

/** Rows of them, of all plans. */
const countReceipts = ({ rows }: MemoryController): number =>
  [...rows.byHex.keys()].filter((key) => key.startsWith(RowKind.Receipt.toString(16))).length;

it('thousands of receipts go a few with each command, since heartbeats wait for it, and so on every replica', async () => {
  const moved = 1_000;
  const controller = await MemoryController.cluster(3, 2);
  const move = (first: number, last: number, to: number) =>
    ({ kind: 'move', slots: [[first, last]], to }) satisfies ControllerCommand;
  controller.apply(move(0, moved - 1, 2));
  for (let slot = 0; slot < moved; slot++) {
    const begun = controller.apply({ kind: 'start_batch', plan: 'p1', planMove: 'm1', slots: [[slot, slot]] });
    if (begun.kind !== 'batch_started') throw new Error(begun.kind);
    controller.apply({ kind: 'publish', move: begun.move, receipt: receiptOf() });
    controller.apply({ kind: 'batch_done', move: begun.move, pause_ms: 7 });
  }
  controller.apply({ kind: 'plan_finished', plan: 'p1', warnings: [] });
  for (let i = 1; i < PLANS_KEPT; i++) {
    controller.apply(move(moved, moved, 1 + (i % 2)));
    carryOut(controller);
  }
  const all = countReceipts(controller);
  const [atOnce, restless] = [await controller.reopened(), await controller.reopened()];
  const last = move(moved, moved, 1);
  atOnce.applyBytes(earlier(last));
  expect(countReceipts(atOnce)).toBe(all - moved);
  let [replica, left, commands] = [restless, all, 0];
  for (let next: ControllerCommand = last; left > all - moved; commands++) {
    for (const one of [controller, replica]) one.apply(next);
    if (next !== last) atOnce.apply(next);
    expect(controller.machine.plan('p1')).toMatchObject({ forgotten: true, receipts: 0 });
    expect(controller.machine.receipts('p1')).toEqual([]);
    expect(left - countReceipts(controller)).toBeLessThan(300);
    left = countReceipts(controller);
    replica = await replica.reopened();
    expect(replica.machine.stateHash()).toBe(controller.machine.stateHash());
    next = { kind: 'plan_control', plan: controller.latest.id, action: 'pause' };
  }
  expect(commands).toBeLessThan(10);
  // It comes to the same.
  expect(controller.machine.stateHash()).toBe(atOnce.machine.stateHash());
});
