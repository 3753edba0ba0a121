/** Generates random controller commands from the current state: mostly valid, some late, duplicate or invalid. */

import type { SeededRandom } from '../../../src/seeded-random.ts';
import {
  type ControllerCommand,
  countSlots,
  eachSlot,
  groupsOf,
  isFinished,
  type SlotRanges,
  slotsOf,
} from '../../../src/shardctrl/index.ts';
import { slotsToStart } from '../../../src/shardctrl/model/plan.ts';
import { type MemoryController, nodeOf, receiptOf } from './memory-controller.ts';

const NODES = ['n1', 'n2', 'n3', 'n4', 'n5', 'n6', 'n7', 'n8'];
/** An id that usually matches no batch, change or shard. */
const STALE_ID = 7;
const LAST_SLOT = 16_383;

export class RandomCommands {
  readonly #random: SeededRandom;
  readonly #controller: MemoryController;

  constructor(random: SeededRandom, controller: MemoryController) {
    this.#random = random;
    this.#controller = controller;
  }

  next(): ControllerCommand {
    const plan = this.#controller.machine.latestPlan();
    const runs = plan !== null && !isFinished(plan);
    if (runs && this.#random.chance(0.5)) return this.#ofDriver();
    return this.#random.pick([this.#ofPlans, this.#ofMembers, this.#ofNodes]).call(this);
  }

  #ofDriver(): ControllerCommand {
    const random = this.#random;
    const { machine, latest: plan } = this.#controller;
    const batches = machine.batches();
    const move = batches.length === 0 ? STALE_ID : random.pick(batches).move;
    const left = plan.moves.filter((each) => countSlots(slotsToStart(each, plan.id, batches)) > 0);
    if (left.length > 0 && batches.length < 4 && random.chance(0.5)) {
      const planMove = random.pick(left);
      const slots = this.#partOf(slotsToStart(planMove, plan.id, batches));
      return { kind: 'start_batch', plan: plan.id, planMove: planMove.id, slots };
    }
    const pauseMs = random.pick([null, 3.5]);
    const published: ControllerCommand = { kind: 'publish', move, receipt: receiptOf({ keys: 5, pauseMs }) };
    return random.pick<ControllerCommand>([
      published,
      published,
      published,
      { kind: 'batch_done', move, pauseMs },
      { kind: 'batch_done', move, pauseMs },
      { kind: 'cancel_batch', move, reason: 'r' },
      { kind: 'batch_aborted', move, pauseMs },
      { kind: 'shard_retired', shard: random.pick([STALE_ID, ...plan.retiring]) },
      { kind: 'plan_finished', plan: plan.id, warnings: random.pick([[], ['w']]) },
    ]);
  }

  #ofPlans(): ControllerCommand {
    const random = this.#random;
    const { map, machine } = this.#controller;
    const plan = machine.latestPlan()?.id ?? 'p1';
    const [from, to] = [random.pick(map.shards), random.pick(map.shards)];
    const downNodes = NODES.filter(() => random.chance(0.1));
    const some = slotsOf([...eachSlot(from.slots)].slice(0, 30));
    return random.pick<ControllerCommand>([
      {
        kind: 'reshard',
        shards: random.int(0, 6),
        replicas: random.pick([null, null, 2, 3]),
        by: random.pick(['slots', 'keys', 'bytes']),
        weights: random.pick([[], [], [[random.int(1, 8), 1 / 3]]]),
        excludeShards: random.pick([[], [], [random.int(1, 8)]]),
        excludeNodes: random.pick([[], [], [random.pick(NODES)]]),
        figures: random.chance(0.5) ? null : this.#slotStats(),
        maxRate: random.pick([null, 1_000.5]),
        downNodes,
      },
      { kind: 'move', slots: this.#anySlots(), to: to.id, downNodes },
      {
        kind: 'balance',
        moves: [{ from: from.id, to: to.id, slots: some }],
        auto: random.chance(0.5),
        cause: 'c',
        downNodes,
      },
      {
        kind: 'balance_settings',
        auto: random.pick([null, true, false]),
        limit_percent: random.pick([null, 150]),
        hold_s: null,
      },
      { kind: 'plan_control', plan, action: random.pick(['pause', 'resume', 'cancel']) },
      { kind: 'plan_failed', plan, reason: 'r' },
    ]);
  }

  #ofMembers(): ControllerCommand {
    const random = this.#random;
    const { map, machine } = this.#controller;
    const changes = machine.changes();
    const change = changes.length === 0 ? STALE_ID : random.pick(changes).id;
    const [group, { members }] = random.pick(groupsOf(map));
    const changed: ControllerCommand = { kind: 'members_changed', change, taken: random.chance(0.5) };
    return random.pick<ControllerCommand>([
      {
        kind: 'change_members',
        group,
        add: NODES.filter(() => random.chance(0.15)),
        remove: random.chance(0.5) ? [] : [random.pick(members).node],
        replicas: random.pick([null, 3, 4]),
        rebuild: random.chance(0.2),
        seen: random.chance(0.7) ? null : members.map(({ replica }) => replica),
        cause: 'c',
      },
      changed,
      changed,
      { kind: 'give_up_members', change, reason: 'g' },
      { kind: 'prefer_leader', group, node: random.pick(members).node, pinned: random.chance(0.5) },
    ]);
  }

  #ofNodes(): ControllerCommand {
    const random = this.#random;
    const id = random.pick(NODES);
    const labels: Record<string, string> = random.chance(0.5) ? {} : { host: random.pick(['h1', 'h2']), zone: 'z1' };
    return random.pick<ControllerCommand>([
      { kind: 'register_node', node: nodeOf(id, labels) },
      { kind: 'register_node', node: { ...nodeOf(id), http: `elsewhere-${random.int(1, 3)}:7001` } },
      { kind: 'drain_node', node: random.chance(0.2) ? id : 'n8' },
      { kind: 'remove_node', node: id },
      { kind: 'change_settings', rebuildAfterMs: random.pick([null, 60_000]) },
    ]);
  }

  #anySlots(): SlotRanges {
    const first = this.#random.int(0, LAST_SLOT);
    return [[first, Math.min(LAST_SLOT, first + this.#random.pick([0, 10, 5_000]))]];
  }

  #partOf(slots: SlotRanges): SlotRanges {
    const all = [...eachSlot(slots)];
    const first = this.#random.pick([0, 0, this.#random.int(0, all.length - 1)]);
    const count = this.#random.pick([all.length, all.length, this.#random.int(1, all.length)]);
    return slotsOf(all.slice(first, first + count));
  }

  /** Statistics for the current or the previous epoch. */
  #slotStats() {
    const random = this.#random;
    const slots = this.#anySlots();
    const counted = (max: number): number[] => Array.from({ length: countSlots(slots) }, () => random.int(0, max));
    const epoch = Math.max(1, this.#controller.map.epoch - random.pick([0, 0, 0, 1]));
    return { epoch, slots, unknown: [], keys: counted(5), bytes: counted(500) };
  }
}
