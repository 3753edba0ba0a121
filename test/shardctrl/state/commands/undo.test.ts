/** Undoing plans in the controller's state machine, with the drivers' commands applied directly. */
import { describe, expect, it } from 'vitest';
import { SeededRandom } from '../../../../src/seeded-random.ts';
import {
  type ControllerCommand,
  countSlots,
  firstSlots,
  formatSlots,
  intersectSlots,
  isFinished,
  isNoop,
  LEVEL_3,
  LEVEL_4,
  LEVEL_5,
  MAX_SHARDS,
  nodesOf as membersOf,
  type PlanMove,
  pendingResizes,
  type ShardResize,
  SLOT_COUNT,
  type SlotRanges,
} from '../../../../src/shardctrl/index.ts';
import { EPOCHS_KEPT, PLAN_SUMMARIES_KEPT, PLANS_KEPT } from '../../../../src/shardctrl/model/retention.ts';
import { RowKind } from '../../../../src/shardctrl/state/controller-rows.ts';
import { expectSingleOwners, MemoryController, nodesOf, receiptOf } from '../../support/memory-controller.ts';

class World {
  readonly controller: MemoryController;

  private constructor(controller: MemoryController) {
    this.controller = controller;
  }

  static async create(shards: number, level = LEVEL_5): Promise<World> {
    const controller = await MemoryController.open();
    controller.apply({ kind: 'init', clusterId: 'c', nodes: nodesOf(5), shards, replicas: null, level });
    expect(controller.map.level).toBe(level);
    return new World(controller);
  }

  get ids(): number[] {
    return this.controller.map.shards.map(({ id }) => id);
  }

  /** Everything that an undo restores. */
  layout(): string[] {
    const { map, machine } = this.controller;
    const shards = map.shards.map(
      ({ slots, weight, replicas }) => `${formatSlots(slots)}: weight ${weight}, ${replicas} replicas`,
    );
    return [machine.shareBy(), ...shards.sort()];
  }

  undo(plan: string, downNodes: string[] = []): ControllerCommand {
    return { kind: 'undo_plan', plan, splitSources: this.ids, downNodes };
  }

  start(command: ControllerCommand) {
    expect(this.controller.apply(command)).toMatchObject({ kind: 'plan_started' });
    return this.controller.latest;
  }

  publish({ id }: PlanMove, slots: SlotRanges): void {
    const { controller } = this;
    const started = controller.apply({ kind: 'start_batch', plan: controller.latest.id, planMove: id, slots });
    if (started.kind !== 'batch_started') throw new Error(JSON.stringify(started));
    controller.apply({ kind: 'publish', move: started.move, receipt: receiptOf() });
    controller.apply({ kind: 'batch_done', move: started.move, pauseMs: 1 });
  }

  /** Returns a function that completes the membership change. */
  beginResize({ shard: group, after }: ShardResize): () => void {
    const before = membersOf(this.controller.map.shards.find(({ id }) => id === group)!);
    const [add, remove] = [after.filter((n) => !before.includes(n)), before.filter((n) => !after.includes(n))];
    const command = { kind: 'change_members', group, add, remove, replicas: after.length, cause: 'c' } as const;
    const started = this.controller.apply(command);
    if (started.kind !== 'change_started') throw new Error(JSON.stringify(started));
    return () => void this.controller.apply({ kind: 'members_changed', change: started.change });
  }

  /** Executes the first `share` of the running plan's steps, and cancels the plan if that is not all of them. */
  execute(share = 1): void {
    const { controller } = this;
    const plan = controller.latest;
    if (isFinished(plan)) return;
    const steps = [
      ...plan.moves.filter(({ split }) => split).map((move) => () => this.publish(move, move.slots)),
      ...plan.moves
        .filter(({ split }) => !split)
        .map((move) => () => this.publish(move, firstSlots(move.slots, Math.ceil(countSlots(move.slots) * share)))),
      ...pendingResizes(plan).map((resize) => () => this.beginResize(resize)()),
    ];
    for (const step of steps.slice(0, Math.ceil(steps.length * share))) step();
    if (share < 1) controller.apply({ kind: 'plan_control', plan: plan.id, action: 'cancel' });
    else for (const shard of plan.retiring) controller.apply({ kind: 'shard_retired', shard });
    expect(controller.apply({ kind: 'plan_finished', plan: plan.id, warnings: [] })).toEqual({ kind: 'ok' });
  }

  /** Starts and executes a plan, and returns it as it was planned. */
  run(command: ControllerCommand, share = 1) {
    const plan = this.start(command);
    this.execute(share);
    return plan;
  }

  finalize(): void {
    const incarnations = this.controller.map.nodes.map(({ incarnation }) => incarnation);
    this.controller.apply({ kind: 'raise_level', level: LEVEL_5, incarnations });
    this.controller.apply({ kind: 'activate_level', level: LEVEL_5 });
  }

  /** Runs plans that move slot 0 between s2 and s1. */
  runSmallPlans(count: number): void {
    for (let i = 0; i < count; i++) this.run({ kind: 'move', slots: [[0, 0]], to: 2 - (i % 2) });
  }
}

const slotsIn = (moves: readonly PlanMove[]): number => moves.reduce((sum, { slots }) => sum + countSlots(slots), 0);

describe('an undo', () => {
  it('moves only the remaining slots when it is repeated, and nothing once it has finished', async () => {
    const world = await World.create(3);
    const before = world.layout();
    world.run({ kind: 'reshard', shards: 4 });
    world.run(world.undo('p1'), 0.5);
    const left = countSlots(world.controller.map.shards[3]!.slots);
    const second = world.run(world.undo('p1'));
    expect([slotsIn(second.moves), second.warnings, world.layout()]).toEqual([left, [], before]);
    for (let i = 0; i < 2; i++) {
      expect(world.run(world.undo('p1'))).toMatchObject({
        id: 'p4',
        status: 'done',
        warnings: ['the shards already have the layout from before plan p1'],
      });
    }
  });

  it('fills the shards that an earlier attempt has created', async () => {
    const world = await World.create(4);
    const before = world.layout();
    world.run({ kind: 'reshard', shards: 1 });
    world.run({ kind: 'undo_plan', plan: 'p1' }, 0.5);
    expect(world.ids).toEqual([1, 5, 6]);
    expect(slotsIn(world.run(world.undo('p1')).moves)).toBe(SLOT_COUNT / 2);
    expect([world.ids, world.layout()]).toEqual([[1, 5, 6, 8], before]);
  });

  it('names the later plans that it undoes too', async () => {
    const world = await World.create(2);
    for (const shards of [3, 3, 5, 4]) world.run({ kind: 'reshard', shards });
    expect(world.run(world.undo('p3'), 0.5).warnings).toEqual(['this also undoes the later plan p4']);
    expect(world.run(world.undo('p1')).warnings).toEqual(['this also undoes 3 later plans: p3, p4, p5']);
  });

  it('restores each of two changes of a weight that moved no slots', async () => {
    const world = await World.create(1);
    for (const weight of [2, 3]) world.run({ kind: 'reshard', shards: 1, weights: [[1, weight]] });
    const weightBefore = (plan: string) => world.run(world.undo(plan)).balance[0]!.weight;
    expect([weightBefore('p2'), weightBefore('p1')]).toEqual([2, 1]);
  });

  it('reverts a change of replicas that outlasts the cancelled plan', async () => {
    const world = await World.create(1);
    const before = world.layout();
    const complete = world.beginResize(world.start({ kind: 'reshard', shards: 1, replicas: 5 }).resizes![0]!);
    world.execute(0);
    world.start(world.undo('p1'));
    complete();
    world.execute();
    expect(world.layout()).toEqual(before);
  });

  it('restores the slots while too few nodes are up for the replicas, and the replicas when it is repeated', async () => {
    const world = await World.create(2);
    world.run({ kind: 'reshard', shards: 2, replicas: 5 });
    const before = world.layout();
    world.run({ kind: 'reshard', shards: 1, replicas: 3 });
    expect(world.run(world.undo('p2', ['n5'])).warnings).toEqual([
      expect.stringContaining('s1 cannot grow to 5 replicas'),
      expect.stringContaining('s3 cannot have 5 replicas'),
    ]);
    expect(world.layout()).toEqual(before.map((line) => line.replace('5 replicas', '3 replicas')));
    world.run(world.undo('p2'));
    expect(world.layout()).toEqual(before);
  });

  it('reuses shards where new ones would exceed the limit', async () => {
    const world = await World.create(MAX_SHARDS);
    const { slots } = world.controller.map.shards.at(-1)!;
    world.run({ kind: 'move', slots, to: 1 });
    world.run({ kind: 'reshard', shards: MAX_SHARDS - 1 }, 0);
    world.run({ kind: 'reshard', shards: MAX_SHARDS, excludeShards: [1] });
    expect(world.start(world.undo('p1'))).toMatchObject({ newShards: [], retiring: [] });
  });

  it('reaches a layout whose epoch and moves were pruned, and can be repeated at the end of the history', async () => {
    const world = await World.create(2);
    const { machine, rows } = world.controller;
    world.run({ kind: 'reshard', shards: 3 });
    const [before, { epoch }] = [world.layout(), world.controller.map];
    const [move] = world.start({ kind: 'move', slots: [[1, 2_000]], to: 2 }).moves;
    for (let slot = 1; slot < EPOCHS_KEPT / 4; slot++) world.publish(move!, [[slot, slot]]);
    world.execute(0);
    world.runSmallPlans(PLAN_SUMMARIES_KEPT - 1);
    expect([machine.mapAt(epoch), machine.plan('p2')!.pruned]).toEqual([null, true]);
    expect(world.controller.apply(world.undo('p1'))).toEqual({ kind: 'unknown_plan', plan: 'p1' });
    for (const share of [0, 0.5, 1]) world.run(world.undo('p2'), share);
    expect(world.layout()).toEqual(before);
    world.run(world.undo(world.controller.latest.id));
    const layouts = [...rows.byHex.keys()].filter((key) => key.startsWith(RowKind.Layout.toString(16)));
    expect([machine.plan('p2'), layouts.length]).toEqual([null, PLAN_SUMMARIES_KEPT]);
  });
});

describe('an undo of a plan from before level 5', () => {
  it('is refused after later moves until the upgrade is finalized', async () => {
    const world = await World.create(3, LEVEL_4);
    const before = world.layout();
    world.run({ kind: 'reshard', shards: 4 });
    world.run(world.undo('p1'), 0.5);
    expect(world.controller.apply(world.undo('p1'))).toMatchObject({ detail: expect.stringContaining('finalized') });
    world.finalize();
    world.run(world.undo('p1'));
    expect(world.layout()).toEqual(before);
  });

  it('stores the same state at level 4 as release 0.6.0 does', async () => {
    const world = await World.create(3, LEVEL_4);
    world.run({ kind: 'reshard', shards: 3, replicas: 4, weights: [[3, 0.5]] });
    world.run({ kind: 'reshard', shards: 2, replicas: 2, weights: [[1, 2]] });
    world.run(world.undo('p2', ['n5']));
    world.run(world.undo('p3'), 0.5);
    for (const plan of ['p3', 'p4']) world.controller.apply(world.undo(plan));
    expect(world.controller.machine.stateHash()).toBe('6001e780a49800dab53363de7a72ca0c');
  });

  it('is refused if its moves had been pruned by then', async () => {
    const world = await World.create(2, LEVEL_4);
    world.runSmallPlans(PLANS_KEPT + 1);
    world.finalize();
    const detail = 'the layout from before plan p1 is no longer kept';
    expect(world.controller.apply(world.undo('p1'))).toMatchObject({ kind: 'conflict', detail });
    expect(slotsIn(world.run(world.undo('p3')).moves)).toBe(1);
  });
});

function randomPlan(world: World, random: SeededRandom, changesReplicas: boolean): ControllerCommand {
  const { ids } = world;
  const first = random.int(0, SLOT_COUNT - 1);
  const some: SlotRanges = [[first, Math.min(SLOT_COUNT - 1, first + random.int(0, 9_000))]];
  if (random.chance(0.3)) {
    const slots = random.chance(0.7) ? some : random.pick(world.controller.map.shards).slots;
    return { kind: 'move', slots, to: random.pick(ids) };
  }
  const shards = random.int(1, 6);
  const { epoch } = world.controller.map;
  return {
    kind: 'reshard',
    shards,
    replicas: changesReplicas ? random.pick([null, null, 2, 3, 5]) : null,
    by: random.pick(['slots', 'keys']),
    figures: { epoch, slots: [], keys: [], bytes: [], unknown: [] },
    weights: shards >= ids.length && random.chance(0.4) ? [[random.pick(ids), random.pick([0.5, 1, 3])]] : [],
    splitSources: random.pick([[], ids]),
  };
}

it.each([LEVEL_3, LEVEL_4, LEVEL_5])('restores any layout after random plans that began at level %i', async (level) => {
  for (let seed = 1; seed <= 8; seed++) {
    const random = new SeededRandom(100 * level + seed);
    const world = await World.create(random.int(1, 4), level);
    const { controller } = world;
    const saved = new Map<string, { layout: string[]; shards: typeof controller.map.shards }>();
    function run(command: ControllerCommand, share: number) {
      const before = { layout: world.layout(), shards: controller.map.shards };
      const result = controller.apply(command);
      if (result.kind !== 'plan_started')
        return expect(controller.map.level, JSON.stringify(result)).toBeLessThan(LEVEL_5);
      world.execute(share);
      expectSingleOwners(controller.map);
      saved.set(result.plan, before);
    }
    const anyShare = (): number => random.pick([0, 0.3, 0.7, 1, 1]);
    for (let step = 0; step < 12; step++) {
      if (step === 4) world.finalize();
      const isFinalized = controller.map.level === LEVEL_5;
      if (saved.size === 0 || random.chance(0.6)) {
        // Below level 5, the number of replicas of a shard that retires is not recorded.
        run(randomPlan(world, random, isFinalized), anyShare());
        continue;
      }
      const id = random.pick([...saved.keys()]);
      const { layout, shards } = saved.get(id)!;
      run(world.undo(id), anyShare());
      if (!isFinalized) continue;
      const unfinished = controller.latest.moves.map(({ slots, moved }) => countSlots(slots) - countSlots(moved));
      const inPlace = controller.map.shards.map(({ id, slots }) =>
        countSlots(intersectSlots(slots, shards.find((shard) => shard.id === id)?.slots ?? [])),
      );
      run(world.undo(id), 1);
      const context = `seed ${seed}, step ${step}, undo ${id}`;
      expect(world.layout(), context).toEqual(layout);
      expect(
        controller.map.shards.filter(({ members, replicas }) => members.length > replicas),
        context,
      ).toEqual([]);
      const sum = (counts: number[]): number => counts.reduce((a, b) => a + b, 0);
      expect(slotsIn(controller.latest.moves), context).toBeLessThanOrEqual(
        Math.min(sum(unfinished), SLOT_COUNT - sum(inPlace)),
      );
      run(world.undo(id), 1);
      expect(isNoop(controller.latest), context).toBe(true);
    }
    expect((await controller.reopened()).machine.stateHash()).toBe(controller.machine.stateHash());
  }
});
