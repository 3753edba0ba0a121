/**
 * A thousand shards, and slots that months of moves have scattered. Nodes that have a replica of the controller also have shards, whose
 * heartbeats wait for whatever the controller does in one go: so that must not grow faster than the cluster.
 */
import { expect, it } from 'vitest';
import type { EngineRange } from '../../src/raft/index.js';
import { assessBalance } from '../../src/shardctrl/balance/assessment.js';
import {
  ControllerStateMachine,
  countSlots,
  lostReplicas,
  rebuildView,
  type ShardMap,
  SLOT_COUNT,
  type SlotRanges,
} from '../../src/shardctrl/index.js';
import { nextRebuild } from '../../src/shardctrl/membership/rebuild.js';
import { PlanDriver, type PlanDriverOptions } from '../../src/shardctrl/migration/plan-driver.js';
import { DRIVER_DEFAULTS } from '../../src/shardctrl/model/driver-settings.js';
import { nextRepair } from '../../src/shardctrl/membership/member-repair.js';
import { planByCount } from '../../src/shardctrl/planner/count-planner.js';
import { ReceiptAudit } from '../../src/shardctrl/planner/receipt-audit.js';
import { planBySize } from '../../src/shardctrl/planner/size-planner.js';
import { SimRandom } from '../support/random.js';
import { MemoryController, nodeOf, receiptOf } from './memory-controller.js';

/**
 * User and system time together: Linux measures their sum, and guesses from samples which part was whose, so that one of them alone
 * may well be 0 for work that took milliseconds.
 */
function cpuMs(run: () => void): number {
  const before = process.cpuUsage();
  run();
  const { user, system } = process.cpuUsage(before);
  return (user + system) / 1_000;
}

/** Of the quickest of many: others work on this machine, too, and V8 takes a while until it has compiled the work well. */
const quickestMs = (run: () => void): number =>
  Math.max(0.25, Math.min(...Array.from({ length: 20 }, () => cpuMs(run))));

/** As many ranges as slots. */
const dealtOut = (shards: number, slots: number): { id: number; slots: SlotRanges }[] =>
  Array.from({ length: shards }, (_, i) => ({
    id: i + 1,
    slots: Array.from({ length: slots / shards }, (__, k) => [k * shards + i, k * shards + i] as const),
  }));

it('a plan for shards of hundreds of ranges', () => {
  const plan = (slots: number): void => {
    const shards = dealtOut(32, slots);
    const moves = planByCount(
      shards,
      shards.slice(0, 24).map(({ id }) => ({ id, weight: 1 })),
    );
    expect(moves.reduce((sum, move) => sum + countSlots(move.slots), 0)).toBe(slots / 4);
  };
  const [fewMs, manyMs] = [quickestMs(() => plan(SLOT_COUNT / 8)), quickestMs(() => plan(SLOT_COUNT))];
  expect(manyMs).toBeLessThan(100 * fewMs);
});

it('a plan for a hundred shards by bytes, where a few slots hold most of them', () => {
  const random = new SimRandom(1);
  const sizes = Array.from({ length: SLOT_COUNT }, () => Math.floor(1 / (1 - random.next())));
  const thirds = Array.from({ length: 3 }, (_, i): SlotRanges => {
    return [[Math.floor((i * SLOT_COUNT) / 3), Math.floor(((i + 1) * SLOT_COUNT) / 3) - 1]];
  });
  let looks = 0;
  const moves = planBySize(
    thirds.map((slots, i) => ({ id: i + 1, slots })),
    Array.from({ length: 100 }, (_, i) => ({ id: i + 1, weight: 1 })),
    (slot) => {
      looks++;
      return sizes[slot]!;
    },
  );
  expect(moves.reduce((sum, move) => sum + countSlots(move.slots), 0)).toBeGreaterThan(SLOT_COUNT / 4);
  // Not at all slots of a shard for each that leaves it.
  expect(looks).toBeLessThan(200 * SLOT_COUNT);
});

it('weighing a thousand shards', () => {
  const random = new SimRandom(1);
  const some = (): Float64Array => new Float64Array(SLOT_COUNT).map(() => -Math.log(1 - random.next()));
  const carried = { load: some().map((rate) => 10 * rate), bytes: some().map((size) => 1e7 * size) };
  const weigh = (shards: number): void => {
    const each = SLOT_COUNT / shards;
    const carriers = Array.from({ length: shards }, (_, i) => {
      return { id: i + 1, slots: [[i * each, (i + 1) * each - 1]] as const, weight: 1 };
    });
    assessBalance(carriers, carried, 0.3);
  };
  const [fewMs, manyMs] = [quickestMs(() => weigh(128)), quickestMs(() => weigh(1_024))];
  expect(manyMs).toBeLessThan(70 * fewMs);
});

it('what becomes of the replicas of a node that is down', async () => {
  const look = (map: ShardMap): void => {
    const view = rebuildView({
      map: { ...map },
      changes: [],
      plan: null,
      settings: { rebuildAfter_ms: 60_000 },
      healthy: (node) => node !== 'n1',
      downForMs: (node) => (node === 'n1' ? 1 : null),
    });
    expect(lostReplicas(view).length).toBeGreaterThan(map.shards.length / 2);
  };
  const [few, many] = [await MemoryController.cluster(5, 128), await MemoryController.cluster(5, 1_024)];
  const [fewMs, manyMs] = [quickestMs(() => look(few.map)), quickestMs(() => look(many.map))];
  expect(manyMs).toBeLessThan(24 * fewMs);
});

it('a zone that is down: whoever looks for what to do asks for the state of each node once', async () => {
  const controller = await MemoryController.open();
  const nodes = Array.from({ length: 99 }, (_, i) => nodeOf(`n${i + 1}`, { zone: `z${i % 3}` }));
  controller.apply({ kind: 'init', clusterId: 'c', nodes, shards: 128, replicas: 3 });
  const lost = new Set(nodes.filter((_, i) => i % 3 === 1).map(({ id }) => id));
  let asked = 0;
  const isLost = (node: string): boolean => {
    asked++;
    return lost.has(node);
  };
  const view = rebuildView({
    map: controller.map,
    changes: [],
    plan: null,
    settings: { rebuildAfter_ms: 60_000 },
    healthy: (node) => !isLost(node),
    downForMs: (node) => (isLost(node) ? 90_000 : null),
  });
  const looks = [() => lostReplicas(view), () => nextRebuild(view), () => nextRepair(view)];
  for (const look of looks) {
    asked = 0;
    look();
    expect(asked).toBeLessThanOrEqual(2 * nodes.length);
  }
  expect(nextRebuild(view)).toMatchObject({ rebuild: true });
});

it('a look for replicas that could be spread more evenly, where zones differ in size', async () => {
  const controller = await MemoryController.open();
  const zoneOf = (i: number): string => (i < 10 ? 'a' : i < 30 ? 'b' : 'c');
  const nodes = Array.from({ length: 50 }, (_, i) => nodeOf(`n${i + 1}`, { zone: zoneOf(i) }));
  controller.apply({ kind: 'init', clusterId: 'c', nodes, shards: 1_024, replicas: 3 });
  // Its founders are chosen by name, and would first have to go apart.
  const members = ['n1', 'n2', 'n11', 'n31', 'n32'].map((node, i) => ({ node, replica: i + 1 }));
  const map = { ...controller.map, controller: { ...controller.map.controller, members } };
  for (const shunned of [[], ['n1']]) {
    // Made anew for each look.
    const look = (): void => {
      const view = {
        map,
        busy: new Set<number>(),
        healthy: () => true,
        noPlanRunning: true,
        shunned: new Set(shunned),
      };
      expect(nextRepair(view)).toBeNull();
    };
    const firstMs = cpuMs(look);
    const againMs = quickestMs(look);
    expect(againMs).toBeLessThan(firstMs / 8);
  }
});

it('how fast a plan of thousands of batches went', async () => {
  const controller = await MemoryController.cluster(3, 1);
  controller.apply({ kind: 'reshard', shards: 2 });
  const [move] = controller.latest.moves;
  for (let slot = move!.slots[0]![0]; slot <= move!.slots[0]![1]; slot++) {
    controller.nowMs += 100;
    const begun = controller.apply({ kind: 'start_batch', plan: 'p1', planMove: 'm1', slots: [[slot, slot]] });
    if (begun.kind !== 'batch_started') throw new Error(begun.kind);
    controller.nowMs += 100;
    controller.apply({ kind: 'publish', move: begun.move, receipt: receiptOf({ keys: 1_000, bytes: 6_000_000 }) });
    controller.apply({ kind: 'batch_done', move: begun.move, pause_ms: 7 });
  }
  controller.apply({ kind: 'plan_finished', plan: 'p1', warnings: [] });
  expect(controller.latest).toMatchObject({ status: 'done', receipts: 8_192 });
  const look = (): void => expect(controller.machine.throughput()).toMatchObject({ plan: 'p1', pause_ms: 7 });
  const firstMs = cpuMs(look);
  const againMs = quickestMs(look);
  expect(againMs).toBeLessThan(firstMs / 2);
});

it('the beginning of a plan of thousands of moves', async () => {
  const beginMs = async (count: number): Promise<number> => {
    const timesMs: number[] = [];
    for (let i = 0; i < 5; i++) {
      const controller = await MemoryController.cluster(3, 2);
      const moves = Array.from({ length: count }, (_, slot) => ({ from: 1, to: 2, slots: [[slot, slot]] as const }));
      timesMs.push(cpuMs(() => controller.apply({ kind: 'balance', moves, auto: false, cause: 'asked for' })));
      expect(controller.latest.moves).toHaveLength(count);
      expect((await controller.reopened()).latest).toEqual(controller.latest);
    }
    return Math.min(...timesMs);
  };
  const [fewMs, manyMs] = [await beginMs(500), await beginMs(8_000)];
  // Sixteen times as many: 11 to 14 times as long, and 60 to 80 where all others were copied for each of them.
  expect(manyMs).toBeLessThan(30 * fewMs);
});

it('a look at a plan of thousands of moves while all places are taken, as after each step of a batch', async () => {
  const lookMs = async (count: number): Promise<number> => {
    const controller = await MemoryController.cluster(100, 64);
    const shards = controller.map.shards;
    const moves = Array.from({ length: count }, (_, i) => {
      const [from, to] = [shards[i % 32]!, shards[32 + (i % 32)]!];
      const slot = from.slots[0]![0] + Math.floor(i / 32);
      return { from: from.id, to: to.id, slots: [[slot, slot]] as const };
    });
    controller.apply({ kind: 'balance', moves, auto: false, cause: 'asked for' });
    for (const { id, slots } of controller.latest.moves.slice(0, DRIVER_DEFAULTS.batchesMax))
      controller.apply({ kind: 'start_batch', plan: 'p1', planMove: id, slots });
    const due: (() => void)[] = [];
    const never = () => new Promise<never>(() => {});
    const driver = new PlanDriver({
      clock: { soon: (run: () => void) => due.push(run) },
      shards: new Proxy({}, { get: () => never }),
      controller: { state: () => controller.machine, propose: never, onChange: () => () => undefined },
      event: () => undefined,
    } as unknown as PlanDriverOptions);
    return quickestMs(() => {
      driver.start();
      for (const run of due.splice(0)) run();
      driver.stop();
    });
  };
  const [fewMs, manyMs] = [await lookMs(256), await lookMs(8_192)];
  expect(manyMs).toBeLessThan(8 * fewMs);
});

it('an audit of scattered slots', async () => {
  const scatteredMs = async (shards: number): Promise<number> => {
    const controller = await MemoryController.cluster(50, shards);
    controller.apply({ kind: 'reshard', shards });
    const dealt = dealtOut(shards, SLOT_COUNT);
    const map = {
      ...controller.map,
      shards: controller.map.shards.map((shard, i) => ({ ...shard, slots: dealt[(i * 389) % shards]!.slots })),
    };
    return quickestMs(() => expect(new ReceiptAudit(controller.latest).finish(map, []).faults).toEqual([]));
  };
  // As many slots.
  const [fewMs, manyMs] = [await scatteredMs(32), await scatteredMs(1_024)];
  expect(manyMs).toBeLessThan(5 * fewMs);
});

it('opening the state, page after page', async () => {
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
