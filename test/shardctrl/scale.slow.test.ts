/**
 * Scaling of controller operations to a thousand shards and fragmented slots. They share the event loop with Raft
 * heartbeats, so their cost must not grow much faster than the cluster.
 */

import { expect, it } from 'vitest';
import type { EngineRange } from '../../src/raft/index.ts';
import { SeededRandom } from '../../src/seeded-random.ts';
import {
  assessBalance,
  ControllerStateMachine,
  countSlots,
  lostReplicas,
  rebuildView,
  type ShardMap,
  SLOT_COUNT,
  type SlotRanges,
} from '../../src/shardctrl/index.ts';
import type { DriverOptions } from '../../src/shardctrl/leader-scope.ts';
import { nextRepair } from '../../src/shardctrl/membership/member-repair.ts';
import { nextRebuild } from '../../src/shardctrl/membership/rebuild.ts';
import { PlanDriver } from '../../src/shardctrl/migration/plan-driver.ts';
import { DRIVER_DEFAULTS } from '../../src/shardctrl/model/driver-settings.ts';
import { planByCount } from '../../src/shardctrl/planner/count-planner.ts';
import { ReceiptAudit } from '../../src/shardctrl/planner/receipt-audit.ts';
import { planBySize } from '../../src/shardctrl/planner/size-planner.ts';
import { MemoryController, nodeOf, receiptOf } from './support/memory-controller.ts';
import { shrinkWithoutConfirmation } from './support/plan-world.ts';

/** Sums user and system time, because Linux only samples the split and either part alone may read 0. */
function cpuMs(run: () => void): number {
  const before = process.cpuUsage();
  run();
  const { user, system } = process.cpuUsage(before);
  return (user + system) / 1_000;
}

/** The fastest of 20 runs, to exclude JIT warm-up and noise from other processes. */
const fastestMs = (run: () => void): number =>
  Math.max(0.25, Math.min(...Array.from({ length: 20 }, () => cpuMs(run))));

/** Assigns slots round-robin, so that every slot is its own range. */
const roundRobin = (shards: number, slots: number): { id: number; slots: SlotRanges }[] =>
  Array.from({ length: shards }, (_, i) => ({
    id: i + 1,
    slots: Array.from({ length: slots / shards }, (__, k) => [k * shards + i, k * shards + i] as const),
  }));

it('plans by count for shards with hundreds of ranges', () => {
  const plan = (slots: number): void => {
    const shards = roundRobin(32, slots);
    const moves = planByCount(
      shards,
      shards.slice(0, 24).map(({ id }) => ({ id, weight: 1 })),
    );
    expect(moves.reduce((sum, move) => sum + countSlots(move.slots), 0)).toBe(slots / 4);
  };
  const [fewMs, manyMs] = [fastestMs(() => plan(SLOT_COUNT / 8)), fastestMs(() => plan(SLOT_COUNT))];
  expect(manyMs).toBeLessThan(100 * fewMs);
});

it('plans by size for 100 shards with skewed slot sizes', () => {
  const random = new SeededRandom(1);
  const sizes = Array.from({ length: SLOT_COUNT }, () => Math.floor(1 / (1 - random.next())));
  const thirds = Array.from({ length: 3 }, (_, i): SlotRanges => {
    return [[Math.floor((i * SLOT_COUNT) / 3), Math.floor(((i + 1) * SLOT_COUNT) / 3) - 1]];
  });
  let lookups = 0;
  const moves = planBySize(
    thirds.map((slots, i) => ({ id: i + 1, slots })),
    Array.from({ length: 100 }, (_, i) => ({ id: i + 1, weight: 1 })),
    (slot) => {
      lookups++;
      return sizes[slot]!;
    },
  );
  expect(moves.reduce((sum, move) => sum + countSlots(move.slots), 0)).toBeGreaterThan(SLOT_COUNT / 4);
  // Rules out scanning a shard's slots once per moved slot.
  expect(lookups).toBeLessThan(200 * SLOT_COUNT);
});

it('assesses the balance of 1,024 shards', () => {
  const random = new SeededRandom(1);
  const some = (): Float64Array => new Float64Array(SLOT_COUNT).map(() => -Math.log(1 - random.next()));
  const usage = { load: some().map((rate) => 10 * rate), bytes: some().map((size) => 1e7 * size) };
  const assess = (shards: number): void => {
    const each = SLOT_COUNT / shards;
    const weightedShards = Array.from({ length: shards }, (_, i) => {
      return { id: i + 1, slots: [[i * each, (i + 1) * each - 1]] as const, weight: 1 };
    });
    assessBalance(weightedShards, usage, 0.3);
  };
  const [fewMs, manyMs] = [fastestMs(() => assess(128)), fastestMs(() => assess(1_024))];
  expect(manyMs).toBeLessThan(70 * fewMs);
});

it('lists the lost replicas of 1,024 shards', async () => {
  const run = (map: ShardMap): void => {
    const view = rebuildView({
      map: { ...map },
      changes: [],
      plan: null,
      settings: { rebuildAfterMs: 60_000 },
      healthy: (node) => node !== 'n1',
      downForMs: (node) => (node === 'n1' ? 1 : null),
    });
    expect(lostReplicas(view).length).toBeGreaterThan(map.shards.length / 2);
  };
  const [few, many] = [await MemoryController.cluster(5, 128), await MemoryController.cluster(5, 1_024)];
  const [fewMs, manyMs] = [fastestMs(() => run(few.map)), fastestMs(() => run(many.map))];
  expect(manyMs).toBeLessThan(24 * fewMs);
});

it('looks up the liveness of each node once per pass', async () => {
  const controller = await MemoryController.open();
  const nodes = Array.from({ length: 99 }, (_, i) => nodeOf(`n${i + 1}`, { zone: `z${i % 3}` }));
  controller.apply({ kind: 'init', clusterId: 'c', nodes, shards: 128, replicas: 3 });
  const lost = new Set(nodes.filter((_, i) => i % 3 === 1).map(({ id }) => id));
  let count = 0;
  const isLost = (node: string): boolean => {
    count++;
    return lost.has(node);
  };
  const view = rebuildView({
    map: controller.map,
    changes: [],
    plan: null,
    settings: { rebuildAfterMs: 60_000 },
    healthy: (node) => !isLost(node),
    downForMs: (node) => (isLost(node) ? 90_000 : null),
  });
  const lookups = [() => lostReplicas(view), () => nextRebuild(view), () => nextRepair(view)];
  for (const run of lookups) {
    count = 0;
    run();
    expect(count).toBeLessThanOrEqual(2 * nodes.length);
  }
  expect(nextRebuild(view)).toMatchObject({ rebuild: true });
});

it('caches the search for spreading moves', async () => {
  const controller = await MemoryController.open();
  const zoneOf = (i: number): string => (i < 10 ? 'a' : i < 30 ? 'b' : 'c');
  const nodes = Array.from({ length: 50 }, (_, i) => nodeOf(`n${i + 1}`, { zone: zoneOf(i) }));
  controller.apply({ kind: 'init', clusterId: 'c', nodes, shards: 1_024, replicas: 3 });
  // Spread the controller by hand: its initial members are chosen by name and share a zone.
  const members = ['n1', 'n2', 'n11', 'n31', 'n32'].map((node, i) => ({ node, replica: i + 1 }));
  const map = { ...controller.map, controller: { ...controller.map.controller, members } };
  for (const backedOff of [[], ['n1']]) {
    // Builds a new view each time, as the driver does.
    const run = (): void => {
      const view = {
        map,
        busy: new Set<number>(),
        healthy: () => true,
        noPlanRunning: true,
        backedOff: new Set(backedOff),
      };
      expect(nextRepair(view)).toBeNull();
    };
    const firstMs = cpuMs(run);
    const cachedMs = fastestMs(run);
    expect(cachedMs).toBeLessThan(firstMs / 8);
  }
});

it('caches the throughput of a plan with thousands of batches', async () => {
  const controller = await MemoryController.cluster(3, 1);
  controller.apply({ kind: 'reshard', shards: 2 });
  const [move] = controller.latest.moves;
  for (let slot = move!.slots[0]![0]; slot <= move!.slots[0]![1]; slot++) {
    controller.nowMs += 100;
    const begun = controller.apply({ kind: 'start_batch', plan: 'p1', planMove: 'm1', slots: [[slot, slot]] });
    if (begun.kind !== 'batch_started') throw new Error(begun.kind);
    controller.nowMs += 100;
    controller.apply({ kind: 'publish', move: begun.move, receipt: receiptOf({ keys: 1_000, bytes: 6_000_000 }) });
    controller.apply({ kind: 'batch_done', move: begun.move, pauseMs: 7 });
  }
  controller.apply({ kind: 'plan_finished', plan: 'p1', warnings: [] });
  expect(controller.latest).toMatchObject({ status: 'done', receipts: 8_192 });
  const run = (): void => expect(controller.machine.throughput()).toMatchObject({ plan: 'p1', pauseMs: 7 });
  const firstMs = cpuMs(run);
  const cachedMs = fastestMs(run);
  expect(cachedMs).toBeLessThan(firstMs / 2);
});

it('starts a plan with thousands of moves in linear time', async () => {
  const beginMs = async (count: number): Promise<number> => {
    const timesMs: number[] = [];
    for (let i = 0; i < 5; i++) {
      const controller = await MemoryController.cluster(3, 2);
      const moves = Array.from({ length: count }, (_, slot) => ({ from: 1, to: 2, slots: [[slot, slot]] as const }));
      timesMs.push(cpuMs(() => controller.apply({ kind: 'balance', moves, auto: false, cause: 'manual' })));
      expect(controller.latest.moves).toHaveLength(count);
      expect((await controller.reopened()).latest).toEqual(controller.latest);
    }
    return Math.min(...timesMs);
  };
  const [fewMs, manyMs] = [await beginMs(500), await beginMs(8_000)];
  // 16 times the moves take 11 to 14 times as long; a quadratic implementation takes 60 to 80.
  expect(manyMs).toBeLessThan(30 * fewMs);
});

it('reconciles a plan with thousands of moves cheaply at the concurrency limit', async () => {
  const reconcileMs = async (count: number): Promise<number> => {
    const controller = await MemoryController.cluster(100, 64);
    const shards = controller.map.shards;
    const moves = Array.from({ length: count }, (_, i) => {
      const [from, to] = [shards[i % 32]!, shards[32 + (i % 32)]!];
      const slot = from.slots[0]![0] + Math.floor(i / 32);
      return { from: from.id, to: to.id, slots: [[slot, slot]] as const };
    });
    controller.apply({ kind: 'balance', moves, auto: false, cause: 'manual' });
    for (const { id, slots } of controller.latest.moves.slice(0, DRIVER_DEFAULTS.batchesMax))
      controller.apply({ kind: 'start_batch', plan: 'p1', planMove: id, slots });
    const due: (() => void)[] = [];
    const never = () => new Promise<never>(() => {});
    const options = {
      clock: { soon: (run: () => void) => due.push(run) },
      shards: new Proxy({}, { get: () => never }),
      controller: { state: () => controller.machine, propose: never, onChange: () => () => undefined },
      event: () => undefined,
    } as unknown as DriverOptions;
    return fastestMs(() => {
      const driver = new PlanDriver(options);
      driver.start();
      for (const run of due.splice(0)) run();
      driver.stop();
    });
  };
  const [fewMs, manyMs] = [await reconcileMs(256), await reconcileMs(8_192)];
  expect(manyMs).toBeLessThan(8 * fewMs);
});

it('audits a fragmented map', async () => {
  const scatteredMs = async (shards: number): Promise<number> => {
    const controller = await MemoryController.cluster(50, shards);
    controller.apply({ kind: 'reshard', shards });
    const fragmented = roundRobin(shards, SLOT_COUNT);
    const map = {
      ...controller.map,
      shards: controller.map.shards.map((shard, i) => ({ ...shard, slots: fragmented[(i * 389) % shards]!.slots })),
    };
    return fastestMs(() => expect(new ReceiptAudit(controller.latest).finish(map, []).faults).toEqual([]));
  };
  // The slot count is the same in both runs.
  const [fewMs, manyMs] = [await scatteredMs(32), await scatteredMs(1_024)];
  expect(manyMs).toBeLessThan(5 * fewMs);
});

it('opens the state in bounded pages', async () => {
  const controller = await MemoryController.cluster(50, 1_024);
  for (let i = 0; i < 1_000; i++)
    controller.apply({ kind: 'register_node', node: { ...nodeOf('n2'), http: `n2:${i}` } });
  const { rows, machine } = controller;
  const engine = rows.engine();
  const pagesBytes: number[] = [];
  const range = async (wanted: EngineRange) => {
    const page = await engine.range(wanted);
    pagesBytes.push(page.reduce((sum, { value }) => sum + value.length, 0));
    return page;
  };
  const opened = new ControllerStateMachine();
  await opened.open({ ...engine, range }, rows);
  expect(opened.stateHash()).toBe(machine.stateHash());
  const wholeBytes = JSON.stringify(controller.map).length;
  expect(Math.max(...pagesBytes)).toBeLessThan(4 * wholeBytes);
});

it('truncates the warnings about retired shards', async () => {
  const plan = await shrinkWithoutConfirmation(103);
  expect(plan.status).toBe('done');
  expect(plan.warnings).toHaveLength(100);
  expect(plan.warnings.filter((warning) => /did not confirm .* within 10 s/.test(warning))).toHaveLength(99);
  expect(plan.warnings.at(-1)).toBe('likewise for 3 more shards');
});
