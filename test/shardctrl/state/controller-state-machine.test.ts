/** Command decoding, history, retention and queries of the controller state machine. */

import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { EntryKind, index, term } from '../../../src/raft/index.ts';
import { type ControllerCommand, encodeControllerCommand } from '../../../src/shardctrl/index.ts';
import { PLANS_KEPT } from '../../../src/shardctrl/model/retention.ts';
import { RowKind } from '../../../src/shardctrl/state/controller-rows.ts';
import {
  executePlan,
  expectSingleOwners,
  MemoryController,
  nodeOf,
  receiptOf,
  startBatch,
} from '../support/memory-controller.ts';

describe('ControllerStateMachine', () => {
  it('HistoricalQueries: returns the map of every old epoch, also after reopening', { tags: 'slow' }, async () => {
    const controller = await MemoryController.cluster(4, 2);
    const maps = [controller.map];
    const remember = () => controller.map.epoch > maps.length && maps.push(controller.map);
    controller.machine.onChange(remember);
    for (const shards of [4, 3, 5]) {
      controller.apply({ kind: 'reshard', shards });
      const plan = controller.latest;
      for (const move of plan.moves) {
        for (const [first, last] of move.slots) {
          for (let from = first; from <= last; from += 100) {
            const batch = startBatch(controller, move.id, from, Math.min(last, from + 99));
            controller.apply({ kind: 'publish', move: batch, receipt: receiptOf() });
            controller.apply({ kind: 'batch_done', move: batch, pauseMs: 1 });
          }
        }
      }
      for (const shard of plan.retiring) controller.apply({ kind: 'shard_retired', shard });
      controller.apply({ kind: 'plan_finished', plan: plan.id, warnings: [] });
    }
    expect(maps.length).toBeGreaterThan(150);
    const other = await controller.reopened();
    for (const map of maps) {
      expectSingleOwners(map);
      expect(controller.machine.mapAt(map.epoch)).toEqual(map);
      expect(other.machine.mapAt(map.epoch)).toEqual(map);
    }
    for (const epoch of [0, -1, 1.5, maps.length + 1]) expect(other.machine.mapAt(epoch)).toBeNull();
  });

  it('reports malformed entries without changing state', async () => {
    const controller = await MemoryController.cluster(3, 2);
    const before = controller.machine.stateHash();
    const good = encodeControllerCommand({ kind: 'reshard', shards: 3 }, 1);
    const bad = [
      Buffer.alloc(0),
      Buffer.of(9),
      Buffer.concat([Buffer.of(2), good.subarray(1)]),
      good.subarray(0, good.length - 3),
      Buffer.from('\x01{"timestampMs":1,"command":{"kind":"format_disk"}}'),
      Buffer.from('\x01{"timestampMs":-1,"command":{"kind":"reshard","shards":3}}'),
      Buffer.from('\x01{"timestampMs":1,"command":{"kind":"move","to":1,"slots":[[5,4]]}}'),
      Buffer.from('\x01{"timestampMs":1,"command":{"kind":"move","to":1,"slots":[[0,99999]]}}'),
      Buffer.from('\x01{"timestampMs":1,"command":{"kind":"move","to":1,"slots":"0-5"}}'),
      Buffer.from('\x01null'),
    ];
    for (const data of bad) {
      const result = controller.applyBytes(data);
      expect(result, data.toString()).toMatchObject({ kind: 'malformed', detail: expect.stringMatching(/./) });
    }
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 50 }), (data) => controller.applyBytes(data).kind === 'malformed'),
      { seed: 2 },
    );
    expect(controller.machine.stateHash()).toBe(before);
  });

  it('ignores entries that are not commands', async () => {
    const controller = await MemoryController.cluster(3, 2);
    const entry = { term: term(1), index: index(9), kind: EntryKind.Noop, data: new Uint8Array(0) };
    expect(controller.machine.apply(entry)).toBeNull();
  });

  it('never moves its clock backwards', async () => {
    const controller = await MemoryController.cluster(3, 1);
    controller.apply({ kind: 'reshard', shards: 1 }, 9_000);
    controller.apply({ kind: 'reshard', shards: 1 }, 5);
    expect(controller.machine.clockMs).toBe(9_000);
    expect(controller.latest.createdMs).toBe(9_000);
    expect((await controller.reopened()).machine.clockMs).toBe(9_000);
  });

  it('fails to open with a corrupt or unsupported row', async () => {
    const controller = await MemoryController.cluster(3, 1);
    const [key, row] = [...controller.rows.byHex][0]!;
    const broken = Buffer.from(row);
    broken[broken.length - 2]! ^= 1;
    controller.rows.byHex.set(key, broken);
    await expect(MemoryController.open(controller.rows)).rejects.toMatchObject({
      code: 'REPLICA_CORRUPT',
      message: expect.stringMatching(/corrupt/),
    });
    const future = Buffer.from(row);
    future[0] = 7;
    controller.rows.byHex.set(key, future);
    await expect(MemoryController.open(controller.rows)).rejects.toThrow(/format 7/);
  });

  it('keeps 100 plans in full and prunes older ones', { tags: 'slow' }, async () => {
    const controller = await MemoryController.cluster(2, 2);
    for (let i = 0; i < 103; i++) {
      controller.apply({ kind: 'move', slots: [[0, 9]], to: 2 - (i % 2) });
      executePlan(controller);
    }
    expect(controller.machine.history()).toHaveLength(103);
    expect(controller.machine.plan('p3')).toMatchObject({ status: 'done', moves: [], pruned: true });
    expect(controller.machine.receipts('p3')).toEqual([]);
    expect(controller.machine.plan('p4')!.moves).toHaveLength(1);
    expect(controller.machine.receipts('p4')).toHaveLength(1);
    expect((await controller.reopened()).machine.stateHash()).toBe(controller.machine.stateHash());
    expect(controller.machine.plan('p999')).toBeNull();
    expect(controller.machine.plan('nonsense')).toBeNull();
  });

  it('notifies listeners once per round', async () => {
    const controller = await MemoryController.cluster(3, 1);
    let notifications = 0;
    const stop = controller.machine.onChange(() => notifications++);
    controller.apply({ kind: 'register_node', node: nodeOf('n4') });
    expect(notifications).toBe(1);
    stop();
    controller.apply({ kind: 'register_node', node: nodeOf('n5') });
    expect(notifications).toBe(1);
  });
});

describe('plan retention', () => {
  it('prunes a plan to a size independent of the shard count', { tags: 'slow' }, async () => {
    const controller = await MemoryController.cluster(3, 256);
    const pruned = 10;
    for (let i = 0; i < PLANS_KEPT + pruned; i++) {
      // No-op plans of one kind would replace each other.
      controller.apply(i % 2 === 0 ? { kind: 'reshard', shards: 256 } : { kind: 'move', slots: [[0, 0]], to: 1 });
    }
    expect(controller.latest.id).toBe(`p${PLANS_KEPT + pruned}`);
    expect(controller.machine.plan('p1')).toMatchObject({ status: 'done', pruned: true });
    for (let i = 1; i <= pruned; i++)
      expect(JSON.stringify(controller.machine.plan(`p${i}`)).length).toBeLessThan(1_000);
    expect((await controller.reopened()).machine.stateHash()).toBe(controller.machine.stateHash());
  });

  it('collapses repeated no-op plans into one', async () => {
    const controller = await MemoryController.cluster(3, 1);
    const reshard = () => controller.apply({ kind: 'reshard', shards: 2 });
    reshard();
    executePlan(controller);
    for (let i = 0; i < PLANS_KEPT; i++) {
      controller.nowMs += 300_000;
      expect(reshard()).toEqual({ kind: 'plan_started', plan: 'p2', done: true });
    }
    expect(controller.machine.receipts('p1')).toHaveLength(1);
    expect(controller.machine.history().map(({ id }) => id)).toEqual(['p2', 'p1']);
    expect(controller.latest.createdMs).toBe(controller.nowMs);
    expect((await controller.reopened()).machine.stateHash()).toBe(controller.machine.stateHash());
    controller.apply({ kind: 'move', slots: [[0, 9]], to: 2 });
    expect(controller.latest.id).toBe('p3');
  });

  const countReceipts = ({ rows }: MemoryController): number =>
    [...rows.byHex.keys()].filter((key) => key.startsWith(RowKind.Receipt.toString(16))).length;

  it('deletes pruned receipts incrementally and deterministically', { tags: 'slow' }, async () => {
    const moved = 1_000;
    const controller = await MemoryController.cluster(3, 2);
    const move = (first: number, last: number, to: number) =>
      ({ kind: 'move', slots: [[first, last]], to }) satisfies ControllerCommand;
    controller.apply(move(0, moved - 1, 2));
    for (let slot = 0; slot < moved; slot++) {
      const begun = controller.apply({ kind: 'start_batch', plan: 'p1', planMove: 'm1', slots: [[slot, slot]] });
      if (begun.kind !== 'batch_started') throw new Error(begun.kind);
      controller.apply({ kind: 'publish', move: begun.move, receipt: receiptOf() });
      controller.apply({ kind: 'batch_done', move: begun.move, pauseMs: 7 });
    }
    controller.apply({ kind: 'plan_finished', plan: 'p1', warnings: [] });
    for (let i = 1; i < PLANS_KEPT; i++) {
      controller.apply(move(moved, moved, 1 + (i % 2)));
      executePlan(controller);
    }
    const all = countReceipts(controller);
    const restarting = await controller.reopened();
    const last = move(moved, moved, 1);
    let [replica, left, commands] = [restarting, all, 0];
    for (let next: ControllerCommand = last; left > all - moved; commands++) {
      for (const one of [controller, replica]) one.apply(next);
      expect(controller.machine.plan('p1')).toMatchObject({ pruned: true, receipts: 0 });
      expect(controller.machine.receipts('p1')).toEqual([]);
      expect(left - countReceipts(controller)).toBeLessThan(300);
      left = countReceipts(controller);
      replica = await replica.reopened();
      expect(replica.machine.stateHash()).toBe(controller.machine.stateHash());
      next = { kind: 'plan_control', plan: controller.latest.id, action: 'pause' };
    }
    expect(commands).toBeLessThan(10);
  });
});
