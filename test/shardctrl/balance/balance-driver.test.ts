/** The balance driver in simulated time, with an in-memory controller and scripted loads. */

import { afterEach, describe, expect, it, vi } from 'vitest';
import {
  AUTO_BALANCE_COOLDOWN_MS,
  BalanceDriver,
  type ControllerProposalOutcome,
  eachSlot,
  isSustained,
  type LoadMeasurement,
  ShardUnavailable,
  SLOT_COUNT,
} from '../../../src/shardctrl/index.ts';
import { SimClock, SimScheduler } from '../../support/clock.ts';
import { executePlan, MemoryController, nodeOf } from '../support/memory-controller.ts';

/** Requests per second by slot. With two shards, slot 9000 belongs to s2. */
const HOT = { 0: 40, 1: 20, 2: 10, 3: 1, 9000: 29 };
const EVEN = { 0: 50, 9000: 50 };
/** With three shards, s1 has one slot that fits nowhere else. */
const STUCK = { 0: 100, 6000: 20, 6001: 20, 12000: 10 };
const BURST = { 0: 100, 6000: 60, 6001: 20, 6002: 18, 12000: 10 };

class World {
  readonly scheduler = new SimScheduler();
  readonly clock = new SimClock(this.scheduler);
  readonly controller: MemoryController;
  driver: BalanceDriver;
  readonly events: string[] = [];
  readonly proposals: string[] = [];
  readonly unreachable = new Set<string>();
  load: Readonly<Record<number, number>> = EVEN;
  silent: readonly number[] = [];
  readonly full = new Set<number>();
  readonly bytes = new Float64Array(SLOT_COUNT);
  obstacle: string | null = null;
  shortage: string | null = null;
  downForMs = 0;
  leads = true;

  private constructor(controller: MemoryController) {
    this.controller = controller;
    this.driver = this.newDriver();
  }

  newDriver(): BalanceDriver {
    const { controller } = this;
    return new BalanceDriver({
      clock: this.clock,
      loads: { measure: async () => this.#measure() },
      shards: { probeCommit: (shard) => this.#commits(shard), probeWritable: (shard) => this.#commits(shard) },
      state: () => controller.machine,
      propose: async (command): Promise<ControllerProposalOutcome> => {
        this.proposals.push(command.kind);
        const result = controller.apply(command, this.clock.wallMs());
        return { kind: 'applied', result, index: controller.index };
      },
      event: (_level, text) => this.events.push(text),
      healthy: (node) => !this.unreachable.has(node),
      downForMs: (node) => (this.unreachable.has(node) ? this.downForMs : null),
      shortageOf: async () => this.shortage,
      confirm: async () => this.leads,
      prepareSplit: async (spec) => this.obstacle ?? spec,
      explain: () => 's1 was too hot',
      nowMs: () => this.clock.wallMs(),
    });
  }

  async #commits(shard: number): Promise<void> {
    if (this.full.has(shard)) throw new ShardUnavailable(`s${shard} is full`);
  }

  static async make(shards = 2): Promise<World> {
    const world = new World(await MemoryController.cluster(3, shards));
    world.driver.start();
    return world;
  }

  #measure(): LoadMeasurement {
    const load = new Float64Array(SLOT_COUNT);
    for (const [slot, rate] of Object.entries(this.load)) load[Number(slot)] = rate;
    return { load, bytes: this.bytes, silent: this.silent };
  }

  auto(on: boolean): void {
    this.controller.apply({ kind: 'balance_settings', auto: on });
  }

  run(seconds: number): Promise<void> {
    return this.scheduler.runFor(seconds * 1_000);
  }

  get plans(): number {
    return this.controller.machine.history().length;
  }
}

let world: World;
afterEach(() => world.driver.stop());

describe('BalanceDriver', () => {
  it('reports an overload as sustained only after hold_s', { tags: 'slow' }, async () => {
    world = await World.make();
    await world.run(30);
    expect(world.driver.lastStatus).toMatchObject({ overloadedMs: null, assessment: { worst: null } });
    world.load = HOT;
    await world.run(100);
    expect(isSustained(world.driver.lastStatus!)).toBe(false);
    await world.run(40);
    expect(isSustained(world.driver.lastStatus!)).toBe(true);
    world.load = EVEN;
    await world.run(10);
    world.load = HOT;
    await world.run(100);
    expect(isSustained(world.driver.lastStatus!)).toBe(false);
    world.controller.apply({ kind: 'balance_settings', hold_s: 20 });
    await world.run(10);
    expect(isSustained(world.driver.lastStatus!)).toBe(true);
  });

  it('proposes a plan only if auto is set', { tags: 'slow' }, async () => {
    world = await World.make();
    world.load = HOT;
    await world.run(1_000);
    expect(world.driver.lastStatus!.assessment!.moves).toHaveLength(1);
    expect([world.plans, world.proposals]).toEqual([0, []]);
    world.auto(true);
    await world.run(10);
    expect(world.plans).toBe(1);
    expect(world.controller.latest).toMatchObject({ kind: 'balance', status: 'running', cause: 's1 was too hot' });
    expect([...eachSlot(world.controller.latest.moves[0]!.slots)]).toEqual([2, 3]);
    expect(world.events).toEqual([]);
  });

  it('balances only once under constant load', { tags: 'slow' }, async () => {
    world = await World.make();
    world.auto(true);
    world.load = HOT;
    await world.run(200);
    executePlan(world.controller);
    await world.run(3_600);
    expect([world.plans, world.proposals]).toEqual([1, ['balance']]);
    expect(world.driver.lastStatus).toMatchObject({ overloadedMs: null, assessment: { worst: null } });
  });

  it('applies hold_s to a burst while another shard has a permanent hot slot', { tags: 'slow' }, async () => {
    world = await World.make(3);
    world.auto(true);
    world.load = STUCK;
    await world.run(600);
    expect(isSustained(world.driver.lastStatus!)).toBe(true);
    expect(world.driver.lastStatus!.assessment!.moves).toEqual([]);
    world.load = BURST;
    await world.run(30);
    world.load = STUCK;
    await world.run(600);
    expect(world.plans).toBe(0);
    world.load = BURST;
    await world.run(110);
    expect(world.plans).toBe(0);
    await world.run(30);
    expect(world.plans).toBe(1);
  });

  it('does not time an overload during a plan', { tags: 'slow' }, async () => {
    world = await World.make();
    world.load = HOT;
    await world.run(60);
    const moves = [{ from: 1, to: 2, slots: [[8000, 8000]] as const }];
    world.controller.apply({ kind: 'balance', moves, auto: false, cause: 'manual' }, world.clock.wallMs());
    await world.run(600);
    expect(world.driver.lastStatus).toMatchObject({ overloadedMs: null });
  });

  it('waits ten minutes after any balance plan', { tags: 'slow' }, async () => {
    world = await World.make();
    world.auto(true);
    const moves = [{ from: 1, to: 2, slots: [[8000, 8000]] as const }];
    world.controller.apply({ kind: 'balance', moves, auto: false, cause: 'manual' }, world.clock.wallMs());
    const fromMs = world.clock.wallMs();
    executePlan(world.controller);
    world.load = HOT;
    await world.run(AUTO_BALANCE_COOLDOWN_MS / 1_000 - 20);
    expect(isSustained(world.driver.lastStatus!)).toBe(true);
    expect(world.plans).toBe(1);
    await world.run(40);
    expect(world.plans).toBe(2);
    expect(world.controller.latest.createdMs - fromMs).toBeGreaterThanOrEqual(AUTO_BALANCE_COOLDOWN_MS);
  });

  it.each<[string, (world: World) => void, (world: World) => void]>([
    ['a node is unreachable', (at) => at.unreachable.add('n3'), (at) => at.unreachable.clear()],
    [
      'a shard does not report its load',
      (at) => {
        at.silent = [2];
      },
      (at) => {
        at.silent = [];
      },
    ],
    ['a destination has full disks', (at) => at.full.add(2), (at) => at.full.clear()],
    ['a source has full disks', (at) => at.full.add(1), (at) => at.full.clear()],
    [
      'leadership is unconfirmed',
      (at) => {
        at.leads = false;
      },
      (at) => {
        at.leads = true;
      },
    ],
    [
      'members change',
      (at) => {
        at.controller.apply({ kind: 'register_node', node: nodeOf('n4') });
        at.controller.apply({ kind: 'change_members', group: 1, add: ['n4'], remove: [], cause: 'a test' });
      },
      (at) => {
        const [change] = at.controller.machine.changes();
        at.controller.apply({ kind: 'members_changed', change: change!.id });
      },
    ],
    [
      'another plan runs',
      (at) => void at.controller.apply({ kind: 'move', slots: [[16_000, 16_000]], to: 1 }),
      (at) => executePlan(at.controller),
    ],
  ])('starts nothing while %s', { tags: 'slow' }, async (_what, begin, end) => {
    world = await World.make();
    world.auto(true);
    world.load = HOT;
    begin(world);
    const before = world.plans;
    await world.run(600);
    expect(world.plans).toBe(before);
    end(world);
    await world.run(200);
    expect(world.controller.latest.kind).toBe('balance');
  });

  it('discards its measurements when stopped', async () => {
    world = await World.make();
    world.load = HOT;
    await world.run(115);
    world.driver.stop();
    expect(world.driver.lastStatus).toBeNull();
    expect(await world.driver.check(1_000)).toBeNull();
    world.auto(true);
    world.driver = world.newDriver();
    world.driver.start();
    await world.run(100);
    expect(world.plans).toBe(0);
    await world.run(60);
    expect(world.plans).toBe(1);
  });

  it('does not wait for reports from shards without slots', async () => {
    world = await World.make(3);
    world.controller.apply({ kind: 'move', slots: [[10_922, 16_383]], to: 2 });
    executePlan(world.controller);
    world.silent = [3];
    await world.run(20);
    expect(world.driver.lastStatus!.silent).toEqual([]);
  });
});

it('starts no balance plan that the disks cannot hold, and says so', async () => {
  world = await World.make();
  Object.assign(world, { load: HOT, shortage: 'n1 is full' });
  world.auto(true);
  await world.run(200);
  expect([world.plans, world.driver.obstacles]).toEqual([0, [{ task: 'automatic balancing', reason: 'n1 is full' }]]);
  world.shortage = null;
  await world.run(10);
  expect([world.plans, world.driver.obstacles]).toEqual([1, []]);
});

describe('automatic splits', () => {
  async function startOversized(): Promise<void> {
    world = await World.make();
    const { machine } = world.controller;
    vi.spyOn(machine, 'settings').mockReturnValue({ ...machine.settings(), autoSplitBytes: 1_000 });
    world.bytes.set([600, 600]);
  }

  it('start once the size has been exceeded for hold_s', async () => {
    await startOversized();
    await world.run(125);
    expect(world.proposals).toEqual([]);
    await world.run(10);
    expect(world.proposals).toEqual(['reshard']);
  });

  it.each<[string, () => unknown]>([
    ['a node is unreachable', () => world.unreachable.add('n2')],
    ['the shard does not report', () => Object.assign(world, { silent: [1] })],
    ['the shard cannot commit', () => world.full.add(1)],
    ['leadership is lost', () => Object.assign(world, { leads: false })],
    ['a plan runs', () => world.controller.apply({ kind: 'move', slots: [[5, 5]], to: 2 })],
  ])('wait while %s', async (_, block) => {
    await startOversized();
    await world.run(20);
    block();
    await world.run(200);
    expect(world.proposals).toEqual([]);
  });

  it('wait neither for another shard nor for a dead node without replicas', async () => {
    await startOversized();
    world.controller.apply({ kind: 'register_node', node: nodeOf('n4') });
    world.unreachable.add('n4');
    world.silent = [2];
    await world.run(135);
    expect(world.proposals).toEqual(['reshard']);
  });

  it('name the dead member of the shard', async () => {
    await startOversized();
    world.unreachable.add('n2');
    world.downForMs = 60_000;
    await world.run(135);
    expect([world.proposals, world.driver.obstacles]).toEqual([
      [],
      [{ task: 'the split of s1', reason: 's1 has a replica on n2, which is unreachable' }],
    ]);
  });

  it('name the paused plan that they wait for', async () => {
    await startOversized();
    world.controller.apply({ kind: 'move', slots: [[0, 9]], to: 2 });
    world.controller.apply({ kind: 'plan_control', plan: 'p1', action: 'pause' });
    await world.run(135);
    expect(world.driver.obstacles).toContainEqual({ task: 'the split of s1', reason: 'plan p1 is paused' });
  });

  it('wait for the cooldown after a cancelled plan', async () => {
    await startOversized();
    const { controller, clock } = world;
    controller.apply({ kind: 'move', slots: [[5, 5]], to: 2 }, clock.wallMs());
    controller.apply({ kind: 'plan_control', plan: 'p1', action: 'cancel' }, clock.wallMs());
    controller.apply({ kind: 'plan_finished', plan: 'p1', warnings: [] }, clock.wallMs());
    await world.run(590);
    expect(world.proposals).toEqual([]);
    await world.run(25);
    expect(world.proposals).toEqual(['reshard']);
  });

  it('report an obstacle once, and start when it is gone', async () => {
    await startOversized();
    world.obstacle = 'the shard limit is reached';
    await world.run(400);
    expect([world.proposals, world.events]).toEqual([[], ['an oversized shard cannot be split']]);
    world.obstacle = null;
    await world.run(120);
    expect(world.proposals).toEqual(['reshard']);
  });
});
