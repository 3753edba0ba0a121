/** Pruning of old epochs and plan summaries. */
import { expect, it } from 'vitest';
import { ReceiptAudit } from '../../../src/shardctrl/index.ts';
import { EPOCHS_KEPT, PLAN_EPOCHS_KEPT_MS, PLAN_SUMMARIES_KEPT } from '../../../src/shardctrl/model/retention.ts';
import { executePlan, MemoryController, nodeOf, receiptOf, startBatch } from '../support/memory-controller.ts';

function addEpochs(controller: MemoryController, count: number): void {
  for (let i = 0; i < count; i++) {
    controller.apply({ kind: 'register_node', node: nodeOf('n1', { at: String(controller.map.epoch) }) });
  }
}

function addPlans(controller: MemoryController, count: number): void {
  for (let i = 0; i < count; i++) {
    controller.apply({
      kind: 'move',
      slots: [[0, 0]],
      to: controller.map.shards.find(({ slots }) => slots[0]![0] > 0)!.id,
    });
    executePlan(controller);
  }
}

it('stays at a constant size', { tags: 'slow' }, async () => {
  const controller = await MemoryController.cluster(3, 3);
  const { machine, map: first, rows } = controller;
  controller.apply({ kind: 'reshard', shards: 2 });
  executePlan(controller);
  const [retired] = machine.retired();
  addPlans(controller, 1_200);

  const { size } = rows.byHex;
  const reopened = await controller.reopened();
  for (const replica of [controller, reopened]) addPlans(replica, 128);
  expect(rows.byHex.size).toBe(size);
  expect(reopened.machine.stateHash()).toBe(machine.stateHash());
  expect(machine.history()).toHaveLength(PLAN_SUMMARIES_KEPT);
  expect([machine.plan('p1'), machine.mapAt(1), machine.mapAt(2), machine.retired()]).toEqual([
    null,
    first,
    null,
    [retired],
  ]);
  const oldest = controller.map.epoch - EPOCHS_KEPT;
  expect([machine.mapAt(oldest)?.epoch, machine.mapAt(oldest - 64)]).toEqual([oldest, null]);
});

it.each([63, 64])('keeps the epochs of a plan that published epoch %i until an hour after its end', async (epoch) => {
  const controller = await MemoryController.cluster(3, 2);
  const audit = () => {
    const receipts = new ReceiptAudit(controller.latest);
    for (const receipt of controller.machine.auditedReceipts('p1', 1, 10)) receipts.add(receipt);
    return receipts.finish(controller.map, []);
  };
  addEpochs(controller, epoch - 1 - controller.map.epoch);
  controller.apply({ kind: 'move', slots: [[0, 0]], to: 2 });
  const move = startBatch(controller, 'm1', 0, 0);
  controller.apply({ kind: 'publish', move, receipt: receiptOf({ keys: 1, bytes: 10 }) });
  controller.apply({ kind: 'batch_done', move, pauseMs: 1 });
  controller.nowMs += 2 * PLAN_EPOCHS_KEPT_MS;
  addEpochs(controller, EPOCHS_KEPT + 10);
  controller.apply({ kind: 'plan_finished', plan: 'p1', warnings: [] });
  expect(audit()).toMatchObject({ faults: [], unchecked: [] });

  controller.nowMs += PLAN_EPOCHS_KEPT_MS;
  addEpochs(controller, 1);
  expect(audit()).toMatchObject({ faults: [], unchecked: [expect.stringContaining('pruned')] });
});
