/** Commands that record the progress of a batch. */

import { describe, expect, it } from 'vitest';
import { type ControllerCommand, formatSlots, isMoved } from '../../../../src/shardctrl/index.ts';
import { expectSingleOwners, MemoryController, receiptOf, startBatch } from '../../support/memory-controller.ts';

describe('batches', () => {
  const growing = async (): Promise<MemoryController> => {
    const controller = await MemoryController.cluster(3, 1);
    controller.apply({ kind: 'reshard', shards: 2 });
    return controller;
  };

  it('change owner and epoch atomically when published', async () => {
    const controller = await growing();
    const before = controller.map.epoch;
    const move = startBatch(controller, 'm1', 8192, 8291);
    expect(move).toBe(controller.index);
    expect(controller.map.epoch).toBe(before);
    const receipt = receiptOf({ keys: 3, bytes: 30 });
    expect(controller.apply({ kind: 'publish', move, receipt })).toEqual({ kind: 'published', epoch: before + 1 });
    expect(formatSlots(controller.map.shards[1]!.slots)).toBe('8192-8291');
    expectSingleOwners(controller.map);
  });

  it('ignore duplicate and stale commands', async () => {
    const controller = await growing();
    const slots = [[8192, 8200]] as const;
    const start: ControllerCommand = { kind: 'start_batch', plan: 'p1', planMove: 'm1', slots };
    const first = startBatch(controller, 'm1', 8192, 8200);
    expect(controller.apply(start)).toMatchObject({ kind: 'nothing' });
    controller.apply({ kind: 'cancel_batch', move: first, reason: 'slow' });
    controller.apply({ kind: 'batch_aborted', move: first, pauseMs: 40 });
    const second = startBatch(controller, 'm1', 8192, 8200);
    expect(second).toBeGreaterThan(first);
    const settled = () => ({ map: controller.map, plan: controller.latest, batches: controller.machine.batches() });
    const before = settled();
    const receipt = receiptOf();
    for (const stale of [
      { kind: 'publish', move: first, receipt },
      { kind: 'cancel_batch', move: first, reason: 'x' },
      { kind: 'batch_aborted', move: first, pauseMs: 1 },
      { kind: 'batch_aborted', move: second, pauseMs: 1 },
      { kind: 'batch_done', move: second, pauseMs: 1 },
      { kind: 'plan_failed', plan: 'p0', reason: 'x' },
      { kind: 'plan_finished', plan: 'p1', warnings: [] },
    ] satisfies ControllerCommand[]) {
      expect(controller.apply(stale), stale.kind).toMatchObject({ kind: 'nothing' });
    }
    expect(settled()).toEqual(before);
    const published = controller.apply({ kind: 'publish', move: second, receipt });
    expect(controller.apply({ kind: 'publish', move: second, receipt })).toEqual(published);
    expect(controller.apply({ kind: 'cancel_batch', move: second, reason: 'late' })).toMatchObject({ kind: 'nothing' });
    expect(controller.machine.receipts('p1')).toHaveLength(1);
    controller.apply({ kind: 'batch_done', move: second, pauseMs: 5 });
    expect(controller.apply({ kind: 'batch_done', move: second, pauseMs: 5 })).toMatchObject({ kind: 'nothing' });
    expect(controller.apply(start)).toMatchObject({ kind: 'nothing' });
  });

  it('can be published while being cancelled', async () => {
    const controller = await growing();
    const move = startBatch(controller, 'm1', 8192, 8200);
    controller.apply({ kind: 'cancel_batch', move, reason: 'slow' });
    expect(controller.apply({ kind: 'publish', move, receipt: receiptOf() })).toMatchObject({ kind: 'published' });
    expect(controller.apply({ kind: 'batch_aborted', move, pauseMs: null })).toMatchObject({ kind: 'nothing' });
  });

  it('are rejected for slots outside the move', async () => {
    const controller = await growing();
    for (const slots of [[], [[0, 5]], [[8190, 8195]]] as [number, number][][]) {
      expect(controller.apply({ kind: 'start_batch', plan: 'p1', planMove: 'm1', slots })).toMatchObject({
        kind: 'nothing',
      });
    }
    const other: ControllerCommand = { kind: 'start_batch', plan: 'p1', planMove: 'm2', slots: [[8192, 8192]] };
    expect(controller.apply(other)).toMatchObject({ kind: 'nothing' });
  });

  it("store receipts and add them to the move's totals", async () => {
    const controller = await growing();
    const high = 'f'.repeat(32);
    const a = startBatch(controller, 'm1', 8192, 8200);
    const b = startBatch(controller, 'm1', 8201, 8300);
    controller.apply({
      kind: 'publish',
      move: a,
      receipt: receiptOf({ keys: 2, bytes: 20, digest: high, pauseMs: 4 }),
    });
    controller.apply({ kind: 'publish', move: b, receipt: receiptOf({ keys: 3, bytes: 30, pauseMs: null }) });
    controller.apply({ kind: 'batch_done', move: a, pauseMs: 9 });
    // Batch b reported no pause, so it is estimated from timestamps: 1,000 - 900.
    expect(controller.latest.moves[0]).toMatchObject({ keys: 5, bytes: 50, digest: '0'.repeat(32), pauseMs: 100 });
    const receipts = controller.machine.receipts('p1');
    expect(receipts.map((receipt) => [receipt.move, receipt.keys, receipt.pauseMs])).toEqual([
      [a, 2, 9],
      [b, 3, 100],
    ]);
    expect(receipts[0]).toMatchObject({ sourceDigest: high, destinationDigest: high, freezeIndex: 5, installIndex: 6 });
  });

  it('count failed attempts until one succeeds', async () => {
    const controller = await growing();
    for (let attempt = 1; attempt <= 2; attempt++) {
      const move = startBatch(controller, 'm1', 8192, 8200);
      controller.apply({ kind: 'cancel_batch', move, reason: `slow ${attempt}` });
      controller.apply({ kind: 'batch_aborted', move, pauseMs: 50 * attempt });
      const failed = { failures: attempt, lastFailure: `slow ${attempt}`, pauseMs: 50 * attempt };
      expect(controller.latest.moves[0]).toMatchObject(failed);
    }
    const move = startBatch(controller, 'm1', 8192, 8200);
    controller.apply({ kind: 'publish', move, receipt: receiptOf() });
    expect(controller.latest.moves[0]).toMatchObject({ failures: 0, lastFailure: null, pauseMs: 100 });
    expect(isMoved(controller.latest.moves[0]!)).toBe(false);
  });
});
