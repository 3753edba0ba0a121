/** Commands that start, control and finish plans. */

import { describe, expect, it } from 'vitest';
import {
  type ControllerCommand,
  countSlots,
  formatSlots,
  type SlotStatsSnapshot,
  snapshotSlotStats,
} from '../../../../src/shardctrl/index.ts';
import { RowKind } from '../../../../src/shardctrl/state/controller-rows.ts';
import {
  executePlan,
  expectSingleOwners,
  MemoryController,
  nodeOf,
  receiptOf,
  slotCounts,
  startBatch,
} from '../../support/memory-controller.ts';

/** Statistics with data in the first 100 slots of s1. */
const figures = (epoch = 1): SlotStatsSnapshot =>
  snapshotSlotStats(
    epoch,
    Array.from({ length: 100 }, (_, slot) => ({ slot, keys: 1, bytes: 50 })),
    [],
  );
const byBytes = (more: object = {}): ControllerCommand => ({
  kind: 'reshard',
  shards: 2,
  by: 'bytes',
  figures: figures(),
  ...more,
});
const weightsOf = (controller: MemoryController): number[] => controller.map.shards.map(({ weight }) => weight);

describe('plans', () => {
  it('BasicJoinLeave: grow and shrink evenly and never reuse a shard id', async () => {
    const controller = await MemoryController.cluster(3, 2);
    expect(controller.apply({ kind: 'reshard', shards: 3 })).toEqual({ kind: 'plan_started', plan: 'p1', done: false });
    expect(controller.map.shards.map((shard) => shard.id)).toEqual([1, 2, 3]);
    executePlan(controller);
    expect(controller.latest.status).toBe('done');
    expect(Math.max(...slotCounts(controller)) - Math.min(...slotCounts(controller))).toBeLessThanOrEqual(1);
    controller.apply({ kind: 'reshard', shards: 2 });
    executePlan(controller);
    const left = controller.map.shards.map((shard) => shard.id);
    expect(left).toHaveLength(2);
    expect(slotCounts(controller)).toEqual([8192, 8192]);
    const gone = [1, 2, 3].filter((id) => !left.includes(id));
    expect(controller.machine.retired()).toEqual(gone);
    expect(controller.machine.tombstones().get(gone[0]!)!.members).toHaveLength(3);
    controller.apply({ kind: 'reshard', shards: 3 });
    expect(controller.map.shards.map((shard) => shard.id)).toEqual([...left, 4]);
    expectSingleOwners(controller.map);
  });

  it('ConcurrentJoinLeave: only one of ten concurrent requests starts', async () => {
    const controller = await MemoryController.cluster(3, 2);
    for (let round = 0; round < 4; round++) {
      const results = Array.from({ length: 10 }, (_, i) =>
        controller.apply({ kind: 'reshard', shards: 3 + ((round + i) % 5) }),
      );
      expect(results.filter((result) => result.kind === 'plan_started')).toHaveLength(1);
      expect(results.filter((result) => result.kind === 'conflict')).toHaveLength(9);
      executePlan(controller);
      expect(controller.map.shards).toHaveLength(3 + (round % 5));
      expectSingleOwners(controller.map);
      expect(Math.max(...slotCounts(controller)) - Math.min(...slotCounts(controller))).toBeLessThanOrEqual(1);
    }
  });

  it('ReshardRefused: an impossible plan is rejected with a reason', async () => {
    const controller = await MemoryController.cluster(2, 2, 2);
    const result = controller.apply({ kind: 'reshard', shards: 3, replicas: 3 });
    expect(result).toEqual({
      kind: 'plan_impossible',
      missing: '3 replicas per shard need 3 nodes, the cluster has 2: 1 more node needed',
    });
    expect(controller.apply({ kind: 'reshard', shards: 0 })).toMatchObject({ kind: 'plan_impossible' });
    expect(controller.apply({ kind: 'reshard', shards: 5000 })).toMatchObject({ kind: 'plan_impossible' });
    expect(controller.apply({ kind: 'move', slots: [[0, 5]], to: 9 })).toEqual({
      kind: 'plan_impossible',
      missing: 'there is no shard s9; there are s1, s2',
    });
    expect(controller.map.epoch).toBe(1);
    expect(controller.machine.latestPlan()).toBeNull();
  });

  it('finish immediately if there is nothing to do', async () => {
    const controller = await MemoryController.cluster(3, 3);
    expect(controller.apply({ kind: 'reshard', shards: 3 })).toEqual({ kind: 'plan_started', plan: 'p1', done: true });
    expect(controller.apply({ kind: 'move', slots: [[0, 9]], to: 1 })).toMatchObject({ plan: 'p2', done: true });
    expect(controller.latest.maxPauseMs).toBe(50);
    expect(controller.map.epoch).toBe(1);
    expect(controller.machine.history().map((plan) => [plan.id, plan.state])).toEqual([
      ['p2', 'done'],
      ['p1', 'done'],
    ]);
  });

  it('Move: a move changes owner and epoch, and lasts until the next reshard', async () => {
    const controller = await MemoryController.cluster(3, 2);
    controller.apply({
      kind: 'move',
      slots: [
        [0, 99],
        [9000, 9000],
      ],
      to: 2,
    });
    expect(controller.latest.moves.map((move) => [move.from, move.to, formatSlots(move.slots)])).toEqual([
      [1, 2, '0-99'],
    ]);
    executePlan(controller);
    expect(controller.map.epoch).toBe(2);
    expect(formatSlots(controller.map.shards[1]!.slots)).toBe('0-99,8192-16383');
    controller.apply({ kind: 'register_node', node: nodeOf('n4') });
    expect(slotCounts(controller)).toEqual([8092, 8292]);
    controller.apply({ kind: 'reshard', shards: 2 });
    executePlan(controller);
    expect(slotCounts(controller)).toEqual([8192, 8192]);
  });

  it('default to the replica count of existing shards', async () => {
    const controller = await MemoryController.cluster(5, 1, 5);
    controller.apply({ kind: 'reshard', shards: 2 });
    expect(controller.map.shards[1]!.members).toHaveLength(5);
    executePlan(controller);
    controller.apply({ kind: 'reshard', shards: 3, replicas: 3 });
    expect(controller.map.shards[2]!.members).toHaveLength(3);
  });

  it('can be paused, resumed and cancelled, keeping published slots', async () => {
    const controller = await MemoryController.cluster(3, 1);
    controller.apply({ kind: 'reshard', shards: 2 });
    const control = (action: 'pause' | 'resume' | 'cancel') =>
      controller.apply({ kind: 'plan_control', plan: 'p1', action });
    const start: ControllerCommand = { kind: 'start_batch', plan: 'p1', planMove: 'm1', slots: [[8192, 8200]] };
    expect(control('pause')).toEqual({ kind: 'ok' });
    expect(controller.latest.status).toBe('paused');
    expect(controller.apply(start)).toMatchObject({ kind: 'nothing' });
    expect(controller.apply({ kind: 'reshard', shards: 3 })).toMatchObject({ kind: 'conflict', plan: 'p1' });
    control('resume');
    const move = startBatch(controller, 'm1', 8192, 8200);
    control('cancel');
    expect(controller.latest).toMatchObject({ status: 'running', ending: { outcome: 'cancelled' } });
    expect(control('pause')).toMatchObject({ kind: 'conflict' });
    controller.apply({ kind: 'publish', move, receipt: receiptOf() });
    expect(controller.apply({ kind: 'plan_finished', plan: 'p1', warnings: [] })).toMatchObject({ kind: 'nothing' });
    controller.apply({ kind: 'batch_done', move, pauseMs: null });
    expect(controller.apply({ kind: 'plan_finished', plan: 'p1', warnings: [] })).toEqual({ kind: 'ok' });
    expect(controller.latest.status).toBe('cancelled');
    expect(slotCounts(controller)).toEqual([16375, 9]);
    expect(control('cancel')).toMatchObject({ kind: 'conflict' });
    expect(controller.apply({ kind: 'plan_control', plan: 'p7', action: 'pause' })).toEqual({
      kind: 'unknown_plan',
      plan: 'p7',
    });
  });

  it('finish only after all slots have moved and been purged and shards are retired', async () => {
    const controller = await MemoryController.cluster(3, 2);
    controller.apply({ kind: 'reshard', shards: 1 });
    const finish: ControllerCommand = { kind: 'plan_finished', plan: 'p1', warnings: [] };
    expect(controller.apply(finish)).toMatchObject({ kind: 'nothing' });
    expect(controller.apply({ kind: 'shard_retired', shard: 2 })).toMatchObject({ detail: 's2 still owns slots' });
    expect(controller.apply({ kind: 'shard_retired', shard: 1 })).toMatchObject({ kind: 'nothing' });
    const move = startBatch(controller, 'm1', 8192, 16383);
    controller.apply({ kind: 'publish', move, receipt: receiptOf() });
    expect(controller.apply({ kind: 'shard_retired', shard: 2 })).toMatchObject({ detail: 's2 is not purged yet' });
    controller.apply({ kind: 'batch_done', move, pauseMs: 4 });
    expect(controller.apply(finish)).toMatchObject({ kind: 'nothing' });
    expect(controller.apply({ kind: 'shard_retired', shard: 2 })).toEqual({ kind: 'ok' });
    expect(controller.apply({ kind: 'shard_retired', shard: 2 })).toEqual({ kind: 'ok' });
    expect(controller.apply(finish)).toEqual({ kind: 'ok' });
    expect(controller.latest.status).toBe('done');
  });
});

describe('a reshard by size', () => {
  it('persists its statistics until the plan is pruned', { tags: 'slow' }, async () => {
    const controller = await MemoryController.cluster(3, 2);
    expect(controller.apply(byBytes())).toMatchObject({ kind: 'plan_started', done: false });
    expect(controller.latest).toMatchObject({ by: 'bytes', excludedShards: [], excludedNodes: [] });
    expect(countSlots(controller.latest.moves[0]!.slots)).toBe(50);
    expect(controller.latest.balance.map(({ bytes }) => bytes)).toEqual([
      [5_000, 2_500],
      [0, 2_500],
    ]);
    const other = await controller.reopened();
    for (const replica of [controller, other]) expect(replica.machine.slotStats('p1')).toEqual(figures());
    expect(other.latest).toEqual(controller.latest);
    executePlan(controller);
    for (let i = 0; i < 101; i++) {
      controller.apply({ kind: 'move', slots: [[0, 9]], to: 2 - (i % 2) });
      executePlan(controller);
    }
    expect(controller.machine.plan('p1')).toMatchObject({ pruned: true, by: 'bytes' });
    expect(controller.machine.slotStats('p1')).toBeNull();
    expect([...controller.rows.byHex.keys()].some((key) => key.startsWith(RowKind.SlotStats.toString(16)))).toBe(false);
    expect(controller.machine.slotStats('p999')).toBeNull();
  });

  it('stores no statistics if there are none', async () => {
    const controller = await MemoryController.cluster(3, 2);
    controller.apply({ kind: 'reshard', shards: 3 });
    expect(controller.machine.slotStats('p1')).toBeNull();
    expect(controller.latest.by).toBe('slots');
  });

  it('drops the statistics of a replaced no-op plan', async () => {
    const controller = await MemoryController.cluster(3, 2);
    controller.apply(byBytes({ figures: snapshotSlotStats(1, [], []) }));
    expect(controller.machine.slotStats('p1')).not.toBeNull();
    expect(controller.apply({ kind: 'reshard', shards: 2 })).toMatchObject({ plan: 'p1', done: true });
    expect(controller.machine.slotStats('p1')).toBeNull();
    expect((await controller.reopened()).machine.stateHash()).toBe(controller.machine.stateHash());
  });

  it('is rejected if ownership changed after the statistics were collected', async () => {
    const controller = await MemoryController.cluster(3, 2);
    controller.apply({ kind: 'move', slots: [[0, 9]], to: 2 });
    // A running plan is reported first.
    expect(controller.apply(byBytes())).toMatchObject({ kind: 'conflict', detail: expect.stringContaining('p1') });
    executePlan(controller);
    expect(controller.apply(byBytes())).toMatchObject({
      kind: 'conflict',
      detail: 'slot ownership changed while statistics were being collected; retry',
    });
    const { epoch } = controller.map;
    expect(controller.apply(byBytes({ figures: figures(epoch + 1) }))).toMatchObject({ kind: 'conflict' });
    // A new epoch that changes no owner does not matter.
    controller.apply({ kind: 'prefer_leader', group: 1, node: 'n2', pinned: true });
    expect(controller.map.epoch).toBe(epoch + 1);
    expect(controller.apply(byBytes({ figures: figures(epoch) }))).toMatchObject({ kind: 'plan_started' });
  });

  it('is rejected with missing or inconsistent statistics', async () => {
    const controller = await MemoryController.cluster(3, 2);
    expect(controller.apply(byBytes({ figures: null }))).toMatchObject({ kind: 'plan_impossible' });
    const before = controller.machine.stateHash();
    for (const broken of [
      { ...figures(), keys: [1] },
      { ...figures(), bytes: [] },
      { ...figures(), keys: figures().keys.map(() => -1) },
      { ...figures(), slots: [[5, 4]] },
      { ...figures(), unknown: [[0, 99_999]] },
    ]) {
      expect(controller.apply(byBytes({ figures: broken }))).toMatchObject({ kind: 'malformed' });
    }
    expect(controller.machine.stateHash()).toBe(before);
  });

  it('is identical on every replica', { tags: 'slow' }, async () => {
    const [one, other] = [await MemoryController.cluster(4, 3), await MemoryController.cluster(4, 3)];
    const log: ControllerCommand[] = [
      byBytes({ shards: 4, weights: [[2, 3]], excludeShards: [3], excludeNodes: ['n4'] }),
      { kind: 'plan_control', plan: 'p1', action: 'cancel' },
      { kind: 'plan_finished', plan: 'p1', warnings: [] },
      // The new shard and the weight change have raised the epoch to 3.
      { kind: 'reshard', shards: 2, by: 'keys', figures: figures(3) },
    ];
    for (const command of log) {
      expect(other.apply(command)).toEqual(one.apply(command));
      expect(other.machine.stateHash()).toBe(one.machine.stateHash());
      expectSingleOwners(one.map);
    }
    expect(one.machine.plan('p1')!.moves.flatMap(({ from, to }) => [from, to])).not.toContain(3);
  });
});

describe('weights', () => {
  it('persist across restarts and epochs', async () => {
    const controller = await MemoryController.cluster(3, 2);
    expect(weightsOf(controller)).toEqual([1, 1]);
    controller.apply({ kind: 'reshard', shards: 3, weights: [[1, 2]] });
    expect(weightsOf(controller)).toEqual([2, 1, 1]);
    executePlan(controller);
    expect(controller.map.shards.map(({ slots }) => countSlots(slots))).toEqual([8_192, 4_096, 4_096]);
    const again = await controller.reopened();
    expect(weightsOf(again)).toEqual([2, 1, 1]);
    expect(again.apply({ kind: 'reshard', shards: 3 })).toMatchObject({ done: true });
    controller.apply({ kind: 'reshard', shards: 3, weights: [[1, 1]] });
    executePlan(controller);
    expect(weightsOf(controller)).toEqual([1, 1, 1]);
    expect(controller.machine.mapAt(3)!.shards.map(({ weight }) => weight)).toEqual([2, 1, 1]);
    expect(controller.machine.mapAt(1)!.shards.map(({ weight }) => weight)).toEqual([1, 1]);
  });

  it('are stored by a no-op plan but not by a rejected one', async () => {
    const controller = await MemoryController.cluster(3, 1);
    expect(controller.apply({ kind: 'reshard', shards: 1, weights: [[1, 5]] })).toMatchObject({ done: true });
    expect(weightsOf(controller)).toEqual([5]);
    const { epoch } = controller.map;
    controller.apply({ kind: 'reshard', shards: 1, weights: [[1, 5]] });
    expect(controller.map.epoch).toBe(epoch);
    controller.apply({ kind: 'reshard', shards: 2, replicas: 7, weights: [[1, 9]] });
    expect(weightsOf(controller)).toEqual([5]);
    for (const weight of [0, -1, 1_000]) {
      const result = controller.apply({ kind: 'reshard', shards: 1, weights: [[1, weight]] });
      expect(result).toMatchObject({ kind: 'malformed' });
    }
  });
});

describe('an ending plan', () => {
  const growing = async (): Promise<MemoryController> => {
    const controller = await MemoryController.cluster(3, 1);
    controller.apply({ kind: 'reshard', shards: 2 });
    return controller;
  };
  const start = (controller: MemoryController, first: number, last: number): number => {
    const started = controller.apply({ kind: 'start_batch', plan: 'p1', planMove: 'm1', slots: [[first, last]] });
    if (started.kind !== 'batch_started') throw new Error(JSON.stringify(started));
    return started.move;
  };

  it('records which slots were rolled forward and back', async () => {
    const controller = await growing();
    const early = start(controller, 8_192, 8_199);
    const late = start(controller, 8_200, 8_209);
    const undone = start(controller, 8_210, 8_219);
    controller.apply({ kind: 'publish', move: early, receipt: receiptOf() });
    controller.apply({ kind: 'plan_control', plan: 'p1', action: 'cancel' });
    for (const move of [late, undone]) controller.apply({ kind: 'cancel_batch', move, reason: 'the plan ends' });
    controller.apply({ kind: 'publish', move: late, receipt: receiptOf() });
    controller.apply({ kind: 'batch_aborted', move: undone, pauseMs: null });
    const [move] = (await controller.reopened()).latest.moves;
    expect(move).toMatchObject({ moved: [[8_192, 8_209]], forward: [[8_200, 8_209]], undone: [[8_210, 8_219]] });
    expect(controller.latest.moves[0]).toEqual(move);
  });

  it('does not record earlier failures as rolled back', async () => {
    const controller = await growing();
    const failed = start(controller, 8_192, 8_199);
    controller.apply({ kind: 'cancel_batch', move: failed, reason: 'slow' });
    controller.apply({ kind: 'batch_aborted', move: failed, pauseMs: 4 });
    controller.apply({ kind: 'plan_control', plan: 'p1', action: 'cancel' });
    expect(controller.latest.moves[0]).toMatchObject({ moved: [], forward: [], undone: [] });
  });

  it('is done if everything was installed despite the cancellation', async () => {
    const controller = await growing();
    const all = start(controller, 8_192, 16_383);
    controller.apply({ kind: 'plan_control', plan: 'p1', action: 'cancel' });
    controller.apply({ kind: 'publish', move: all, receipt: receiptOf() });
    controller.apply({ kind: 'batch_done', move: all, pauseMs: 3 });
    controller.apply({ kind: 'plan_finished', plan: 'p1', warnings: [] });
    expect(controller.latest).toMatchObject({
      status: 'done',
      reason: 'cancelled by request, when all of it had been installed',
    });
  });

  it('leaves timed receipts', async () => {
    const controller = await growing();
    controller.nowMs = 2_000;
    const move = start(controller, 8_192, 16_383);
    controller.nowMs = 2_500;
    controller.apply({ kind: 'publish', move, receipt: receiptOf({ keys: 1_000 }) });
    controller.apply({ kind: 'batch_done', move, pauseMs: 9 });
    expect(controller.machine.receipts('p1')).toMatchObject([{ startedMs: 2_000, publishedMs: 2_500, pauseMs: 9 }]);
    expect(controller.machine.throughput()).toMatchObject({ plan: 'p1', batches: 1, pauseMs: 9 });
    // A no-op plan does not replace the measurement.
    controller.apply({ kind: 'plan_finished', plan: 'p1', warnings: [] });
    controller.apply({ kind: 'reshard', shards: 2 });
    expect(controller.machine.throughput()).toMatchObject({ plan: 'p1' });
  });
});

describe('balance commands', () => {
  const moves = [{ from: 1, to: 2, slots: [[0, 9]] as const }];

  it('update settings field by field and persist them', async () => {
    const controller = await MemoryController.cluster(3, 2);
    expect(controller.machine.settings().balance).toEqual({ auto: false, limit_percent: 30, hold_s: 120 });
    const result = controller.apply({ kind: 'balance_settings', auto: true });
    expect(result).toEqual({ kind: 'balance_settings', settings: { auto: true, limit_percent: 30, hold_s: 120 } });
    controller.apply({ kind: 'balance_settings', limit_percent: 50, hold_s: 60 });
    const again = await controller.reopened();
    expect(again.machine.settings().balance).toEqual({ auto: true, limit_percent: 50, hold_s: 60 });
    expect(again.machine.stateHash()).toBe(controller.machine.stateHash());
    again.apply({ kind: 'balance_settings', auto: false });
    expect(again.machine.settings().balance).toEqual({ auto: false, limit_percent: 50, hold_s: 60 });
    expect(again.apply({ kind: 'balance_settings', limit_percent: 1 })).toMatchObject({ kind: 'malformed' });
    again.apply({ kind: 'change_settings', rebuildAfterMs: 60_000 });
    again.apply({ kind: 'balance_settings', auto: true });
    const balance = { auto: true, limit_percent: 50, hold_s: 60 };
    expect((await again.reopened()).machine.settings()).toMatchObject({ rebuildAfterMs: 60_000, balance });
  });

  it('create no epoch for a settings change', async () => {
    const controller = await MemoryController.cluster(3, 2);
    controller.apply({ kind: 'balance_settings', auto: true });
    expect(controller.map.epoch).toBe(1);
  });

  it('start an ordinary plan', async () => {
    const controller = await MemoryController.cluster(3, 2);
    const balance: ControllerCommand = { kind: 'balance', moves, auto: false, cause: 's1 was too hot' };
    expect(controller.machine.lastBalanceMs()).toBeNull();
    expect(controller.apply(balance)).toEqual({ kind: 'plan_started', plan: 'p1', done: false });
    expect(controller.latest).toMatchObject({
      kind: 'balance',
      cause: 's1 was too hot',
      shares: [
        [1, 8182],
        [2, 8202],
      ],
    });
    expect(controller.apply(balance)).toMatchObject({ kind: 'conflict', plan: 'p1' });
    executePlan(controller);
    expect(controller.latest.status).toBe('done');
    expect(slotCounts(controller)).toEqual([8182, 8202]);
    const again = await controller.reopened();
    expect(again.latest.cause).toBe('s1 was too hot');
    expect(again.machine.lastBalanceMs()).toBe(controller.nowMs);
  });

  it('reject moves that do not match the map', async () => {
    const controller = await MemoryController.cluster(3, 2);
    const propose = (from: number, to: number, ...slots: [number, number][]) =>
      controller.apply({ kind: 'balance', moves: [{ from, to, slots }], auto: false, cause: '' });
    expect(propose(1, 2, [8000, 9000])).toMatchObject({ kind: 'plan_impossible' });
    expect(propose(1, 9, [0, 9])).toMatchObject({ kind: 'plan_impossible' });
    expect(propose(1, 1, [0, 9])).toMatchObject({ kind: 'plan_impossible' });
    expect(propose(1, 2)).toMatchObject({ kind: 'plan_impossible' });
    const twice = [...moves, { from: 1, to: 2, slots: [[5, 5]] as const }];
    expect(controller.apply({ kind: 'balance', moves: twice, auto: false, cause: '' })).toMatchObject({
      kind: 'plan_impossible',
    });
    expect(controller.machine.history()).toEqual([]);
  });

  it('start automatically only if enabled, idle and past the cooldown', async () => {
    const controller = await MemoryController.cluster(3, 2);
    controller.apply({ kind: 'register_node', node: nodeOf('n4') });
    const balance: ControllerCommand = { kind: 'balance', moves, auto: true, cause: '' };
    expect(controller.apply(balance)).toMatchObject({ kind: 'nothing' });
    controller.apply({ kind: 'balance_settings', auto: true });
    const begun = controller.apply({ kind: 'change_members', group: 1, add: ['n4'], remove: [], cause: 'a test' });
    expect(controller.apply(balance)).toMatchObject({ kind: 'nothing', detail: 'a membership change is in progress' });
    controller.apply({ kind: 'members_changed', change: (begun as { change: number }).change });
    expect(controller.apply(balance)).toMatchObject({ kind: 'plan_started' });
    executePlan(controller);
    const back: ControllerCommand = {
      kind: 'balance',
      moves: [{ ...moves[0]!, from: 2, to: 1 }],
      auto: true,
      cause: '',
    };
    expect(controller.apply(back, controller.nowMs + 599_999)).toMatchObject({ kind: 'nothing' });
    expect(controller.apply({ ...back, auto: false } as ControllerCommand)).toMatchObject({ kind: 'plan_started' });
    executePlan(controller);
    expect(controller.apply(balance, controller.nowMs + 1_300_000)).toMatchObject({ kind: 'plan_started' });
  });
});
