import { describe, expect, it } from 'vitest';
import type { KvCommand, KvResult } from '../../../../src/kv/storage/store/index.ts';
import { EntryKind, index, term } from '../../../../src/raft/index.ts';
import {
  type BatchReceipt,
  type ControllerCommand,
  ControllerStateMachine,
  DRIVER_ENDED,
  encodeControllerCommand,
  type FreezeReceipt,
  type ShardMap,
  type SlotRanges,
  snapshotSlotStats,
  subtractSlots,
  unionSlots,
} from '../../../../src/shardctrl/index.ts';
import { MemoryController } from '../../../shardctrl/support/memory-controller.ts';
import { DRY_RUN_PAUSE_MS } from '../../common/constants.ts';
import { type SlotStatus, UNOWNED } from '../migration/guards-table.ts';
import { ControllerAccounting } from './accounting.ts';

const SLOTS: SlotRanges = [[0, 9]];
const DIGEST = 'ab'.repeat(16);
const FROZEN: FreezeReceipt = {
  keys: 3,
  bytes: 30,
  idempotencyRecords: 1,
  digest: DIGEST,
  revision: 12,
  clockMs: 900,
  index: 40,
};
const RECEIPT: BatchReceipt = {
  keys: 3,
  bytes: 30,
  idempotencyRecords: 1,
  sourceDigest: DIGEST,
  destinationDigest: DIGEST,
  freezeIndex: 40,
  installIndex: 50,
  revision: 12,
  freezeClockMs: 900,
  pauseMs: 20,
};

class Fixture {
  readonly violations: string[] = [];
  nowMs = 0;
  sleptMs = 0;
  slotStatus: SlotStatus = UNOWNED;
  empty = true;
  unsettled: (group: number) => string | null = () => null;
  move = 0;
  readonly accounting: ControllerAccounting = new ControllerAccounting({
    nowMs: () => this.nowMs,
    statusOf: () => this.slotStatus,
    isEmpty: () => this.empty,
    failed: (what) => this.violations.push(what),
    clocksDiffer: () => false,
    sleptMs: () => this.sleptMs,
    unsettled: (group) => this.unsettled(group),
  });
  readonly controller: MemoryController;

  constructor(controller: MemoryController) {
    this.controller = controller;
  }

  apply(...commands: ControllerCommand[]): void {
    for (const command of commands) this.controller.apply(command);
  }

  /** Starts a batch of the running plan. */
  start(slots: SlotRanges = SLOTS, planMove = 'm1'): void {
    const { id: plan } = this.controller.latest;
    const result = this.controller.apply({ kind: 'start_batch', plan, planMove, slots });
    if (result.kind !== 'batch_started') throw new Error(JSON.stringify(result));
    this.move = result.move;
  }

  shard(command: Record<string, unknown>, result: KvResult): void {
    const violations = this.accounting.applied(
      { move: this.move, slots: SLOTS, ...command } as unknown as KvCommand,
      result,
      1,
    );
    expect(violations).toBeNull();
  }

  freeze(round = 1): void {
    this.shard({ kind: 'freeze', round }, { kind: 'frozen', receipt: FROZEN });
  }

  install(): void {
    const totals = { keys: 3, bytes: 30, digest: DIGEST, idempotencyRecords: 1 };
    this.shard({ kind: 'install', round: 1, digest: DIGEST }, { kind: 'installed', index: 50, totals });
  }

  publish(receipt: Partial<BatchReceipt> = {}): void {
    this.apply({ kind: 'publish', move: this.move, receipt: { ...RECEIPT, ...receipt } });
  }

  done(pauseMs = 20): void {
    this.apply({ kind: 'batch_done', move: this.move, pauseMs });
  }

  /** Completes each move of the latest plan in one successful batch. */
  completeMoves(): void {
    for (const { id, slots } of this.controller.latest.moves) {
      this.start(slots, id);
      this.freeze();
      this.install();
      this.publish();
      this.done();
    }
  }

  finish(): void {
    const { id: plan, retiring } = this.controller.latest;
    for (const shard of retiring) this.apply({ kind: 'shard_retired', shard });
    this.apply({ kind: 'plan_finished', plan, warnings: [] });
  }

  /** Makes successive `plan` calls report these failure counts. */
  count(...failures: readonly number[]): void {
    const { machine } = this.controller;
    const remaining = [...failures];
    const plan = machine.plan.bind(machine);
    machine.plan = (id) => {
      const found = plan(id);
      const now = remaining.shift();
      return found === null || now === undefined
        ? found
        : { ...found, moves: found.moves.map((one) => ({ ...one, failures: now })) };
    };
  }

  /** Makes the controller report an altered map. */
  falsify(change: (map: ShardMap) => ShardMap): void {
    const map = change(this.controller.map);
    this.controller.machine.map = () => map;
  }
}

async function audited(play: (fixture: Fixture) => void, nodes = 3): Promise<string[]> {
  const fixture = new Fixture(await MemoryController.cluster(nodes, 2, 3));
  await fixture.accounting.during(async () => play(fixture));
  return fixture.violations;
}

const move: ControllerCommand = { kind: 'move', slots: SLOTS, to: 2 };
const finished: ControllerCommand = { kind: 'plan_finished', plan: 'p1', warnings: [] };

describe('ControllerAccounting', () => {
  it('accepts a plan that matches what the shards did', async () => {
    const violations = await audited((fixture) => {
      fixture.apply(move);
      fixture.start();
      fixture.freeze();
      fixture.nowMs = 20;
      fixture.install();
      fixture.publish();
      fixture.done();
      fixture.apply(finished);
    });
    expect(violations).toEqual([]);
  });

  it('detects a membership change that finishes before it is settled', async () => {
    for (const known of [true, false]) {
      const violations = await audited((fixture) => {
        const members = fixture.controller.map.shards[0]!.members;
        const seen = members.map(({ replica }) => replica);
        fixture.apply({
          kind: 'change_members',
          group: 1,
          add: [],
          remove: [members[2]!.node],
          cause: 'asked for',
          seen,
        });
        const [change] = fixture.controller.machine.changes();
        fixture.unsettled = (group) => (known ? null : `s${group} is not settled`);
        fixture.apply({ kind: 'members_changed', change: change!.id, taken: false });
        // A repeated command has no effect.
        fixture.apply({ kind: 'members_changed', change: change!.id, taken: false });
      });
      expect(violations).toEqual(known ? [] : [expect.stringContaining('s1 is not settled')]);
    }
    const grown = await audited((fixture) => {
      fixture.unsettled = (group) => `s${group} is not settled`;
      const seen = fixture.controller.map.shards[0]!.members.map(({ replica }) => replica);
      fixture.apply({ kind: 'change_members', group: 1, add: ['n4'], remove: [], cause: 'asked for', seen });
      const [change] = fixture.controller.machine.changes();
      fixture.apply({ kind: 'members_changed', change: change!.id, taken: false });
      expect(fixture.controller.map.shards[0]!.members).toHaveLength(4);
    }, 4);
    expect(grown).toEqual([expect.stringContaining('s1 is not settled')]);
  });

  it('detects a joining member left over from an aborted change', async () => {
    for (const cleared of [true, false]) {
      const violations = await audited((fixture) => {
        const seen = fixture.controller.map.shards[0]!.members.map(({ replica }) => replica);
        fixture.apply({ kind: 'change_members', group: 1, add: ['n4'], remove: [], cause: 'asked for', seen });
        const { joining } = fixture.controller.map.shards[0]!;
        expect(joining).toHaveLength(1);
        const { id: change } = fixture.controller.machine.changes()[0]!;
        fixture.apply({ kind: 'give_up_members', change, reason: 'n4 is down' });
        if (!cleared)
          fixture.falsify((map) => ({ ...map, shards: map.shards.map((s) => (s.id === 1 ? { ...s, joining } : s)) }));
        fixture.apply({ kind: 'members_changed', change, taken: false });
      }, 4);
      expect(violations).toEqual(cleared ? [] : [expect.stringMatching(/the change has finished.*n4.*still joining/)]);
    }
  });

  it('ignores a replica that fails to apply a command', async () => {
    const violations = await audited((fixture) => {
      const next = index(fixture.controller.index + 1);
      const data = encodeControllerCommand(move, 1_000);
      // This state machine was never opened, so `apply` throws.
      const unable = new ControllerStateMachine();
      expect(() => unable.apply({ term: term(1), index: next, kind: EntryKind.Command, data })).toThrow();
      fixture.apply(move);
      fixture.start();
    });
    expect(violations).toEqual([]);
  });

  it('detects a wrong receipt, and a publish without an install', async () => {
    for (const falsify of [{ keys: 4 }, { installIndex: 49 }, { revision: 11 }, { freezeClockMs: 0 }]) {
      const violations = await audited((fixture) => {
        fixture.apply(move);
        fixture.start();
        fixture.freeze();
        fixture.install();
        fixture.publish(falsify);
      });
      expect(violations).toEqual([expect.stringMatching(/publish .* the receipt of move \d+ says/)]);
    }
    const early = await audited((fixture) => {
      fixture.apply(move);
      fixture.start();
      fixture.freeze();
      fixture.publish();
    });
    expect(early).toEqual([expect.stringContaining('was never installed')]);
  });

  it('detects an abort that either shard has not recorded', async () => {
    const undo = (...steps: [string, KvResult][]): Promise<string[]> =>
      audited((fixture) => {
        fixture.apply(move);
        fixture.start();
        fixture.apply({ kind: 'cancel_batch', move: fixture.move, reason: 'r' });
        for (const [kind, result] of steps) fixture.shard({ kind }, result);
        fixture.apply({ kind: 'batch_aborted', move: fixture.move, pauseMs: null });
      });
    expect(await undo(['abort_import', { kind: 'aborted' }], ['unfreeze', { kind: 'ok' }])).toEqual([]);
    expect(await undo(['abort_import', { kind: 'aborted' }])).toEqual([
      expect.stringContaining('has not resumed serving'),
    ]);
    expect(await undo(['unfreeze', { kind: 'ok' }])).toEqual([expect.stringContaining('not recorded the abort')]);
  });

  it('counts failed attempts, except those caused by a driver change', async () => {
    const fail = (reason: string, ...counted: [number, number]): Promise<string[]> =>
      audited((fixture) => {
        fixture.apply(move);
        fixture.start();
        fixture.apply({ kind: 'cancel_batch', move: fixture.move, reason });
        for (const kind of ['abort_import', 'unfreeze']) {
          fixture.shard({ kind }, { kind: kind === 'unfreeze' ? 'ok' : 'aborted' });
        }
        fixture.count(...counted);
        fixture.apply({ kind: 'batch_aborted', move: fixture.move, pauseMs: null });
      });
    expect(await fail('r', 2, 3)).toEqual([]);
    expect(await fail(DRIVER_ENDED, 2, 2)).toEqual([]);
    expect(await fail('r', 2, 2)).toEqual([expect.stringContaining('expected 3 failed attempts (last: r), found 2')]);
    expect(await fail(DRIVER_ENDED, 2, 3)).toEqual([expect.stringContaining('found 3')]);
  });

  it('detects an unpurged source and an understated pause', async () => {
    const end = (change: (fixture: Fixture) => void, sleptMs = 0): Promise<string[]> =>
      audited((fixture) => {
        fixture.apply(move);
        fixture.start();
        fixture.freeze();
        fixture.nowMs = 500;
        fixture.sleptMs = sleptMs;
        fixture.install();
        fixture.publish();
        change(fixture);
      });
    // A suspended host cannot measure the time it was suspended.
    const slept = (sleptMs: number, pauseMs: number): Promise<string[]> =>
      end((fixture) => fixture.done(pauseMs), sleptMs);
    expect(await end((fixture) => fixture.done(480))).toEqual([]);
    expect(await end((fixture) => fixture.done(400))).toEqual([
      expect.stringMatching(/a pause of 400 ms; .* frozen for 500/),
    ]);
    expect(await slept(90, 400)).toEqual([]);
    expect(await slept(90, 300)).toEqual([expect.stringContaining('frozen for 410 ms')]);
    const left = await end((fixture) => {
      fixture.slotStatus = { ...UNOWNED, state: 'frozen', move: fixture.move };
      fixture.done(500);
    });
    expect(left).toEqual([expect.stringContaining('s1 has not purged slot 0')]);
  });

  it('includes thawed rounds in the pause, unless the driver changed', async () => {
    const play = (change: (fixture: Fixture) => void): Promise<string[]> =>
      audited((fixture) => {
        fixture.apply(move);
        fixture.start();
        fixture.freeze(1);
        fixture.nowMs = 300;
        fixture.shard({ kind: 'thaw', round: 1 }, { kind: 'thawed' });
        change(fixture);
        fixture.freeze(2);
        fixture.nowMs = 310;
        fixture.install();
        fixture.publish();
        fixture.done(10);
      });
    expect(await play(() => {})).toEqual([expect.stringContaining('frozen for 300 ms')]);
    expect(await play((fixture) => fixture.accounting.newDriver())).toEqual([]);
  });

  it('detects overlapping freezes on one source', async () => {
    const overlapped = (before: (fixture: Fixture) => void): Promise<string[]> =>
      audited((fixture) => {
        fixture.apply(move);
        fixture.start();
        fixture.freeze();
        before(fixture);
        fixture.shard({ kind: 'freeze', round: 1, move: fixture.move + 1 }, { kind: 'frozen', receipt: FROZEN });
        fixture.install();
        fixture.publish();
      });
    expect(await overlapped(() => {})).toEqual([
      expect.stringMatching(/s1 froze something else while slots of move \d+ were/),
    ]);
    expect(await overlapped((fixture) => fixture.shard({ kind: 'fence', round: 1 }, { kind: 'busy' }))).toEqual([]);
    expect(await overlapped((fixture) => fixture.accounting.newDriver())).toEqual([]);
  });

  it('detects the retirement of a non-empty shard', async () => {
    const retire = (empty: boolean): Promise<string[]> =>
      audited((fixture) => {
        fixture.apply({ kind: 'reshard', shards: 1 });
        fixture.start([[8_192, 16_383]]);
        fixture.freeze();
        fixture.install();
        fixture.publish();
        fixture.done();
        fixture.empty = empty;
        fixture.apply({ kind: 'shard_retired', shard: 2 }, finished);
      });
    expect(await retire(true)).toEqual([]);
    expect(await retire(false)).toEqual([expect.stringContaining('s2 has not purged everything')]);
  });
});

describe('ControllerAccounting at the end of a plan', () => {
  const RESHARD = { kind: 'reshard', shards: 2 } as const;
  const STATS = Array.from({ length: 100 }, (_, slot) => ({ slot, keys: 1, bytes: 10 * (slot + 1) }));
  /** Returns a map transformation that reassigns the slots. */
  const given =
    (from: number, to: number, slots: SlotRanges) =>
    (map: ShardMap): ShardMap => {
      const change = (shard: ShardMap['shards'][number]): SlotRanges => {
        if (shard.id === from) return subtractSlots(shard.slots, slots);
        return shard.id === to ? unionSlots(shard.slots, slots) : shard.slots;
      };
      return { ...map, shards: map.shards.map((shard) => ({ ...shard, slots: change(shard) })) };
    };

  it.each<[string, ControllerCommand]>([
    ['with weights', { ...RESHARD, weights: [[2, 3.7]] }],
    ['that adds one shard and excludes another', { ...RESHARD, shards: 3, excludeShards: [1] }],
    ['by bytes', { ...RESHARD, by: 'bytes', figures: snapshotSlotStats(1, STATS, []) }],
    [
      'by keys and weight, onto a new shard',
      { ...RESHARD, shards: 3, by: 'keys', weights: [[3, 2]], figures: snapshotSlotStats(1, STATS, []) },
    ],
    ['by keys on an empty store', { ...RESHARD, shards: 1, by: 'keys', figures: snapshotSlotStats(1, [], []) }],
    ['that balances', { kind: 'balance', moves: [{ from: 1, to: 2, slots: SLOTS }], auto: false, cause: 'c' }],
  ])('accepts a plan %s', async (_, command) => {
    const violations = await audited((fixture) => {
      fixture.apply(command);
      expect(fixture.controller.latest.moves.length).toBeGreaterThan(0);
      fixture.completeMoves();
      fixture.finish();
      expect(fixture.controller.latest.status).toBe('done');
    });
    expect(violations).toEqual([]);
  });

  it('accepts a plan cancelled halfway', async () => {
    const violations = await audited((fixture) => {
      fixture.apply({ ...RESHARD, weights: [[2, 3]] });
      fixture.start([[8_000, 8_009]]);
      fixture.freeze();
      fixture.install();
      fixture.publish();
      fixture.done();
      fixture.apply({ kind: 'plan_control', plan: 'p1', action: 'cancel' });
      fixture.finish();
      expect(fixture.controller.latest.status).toBe('cancelled');
    });
    expect(violations).toEqual([]);
  });

  it('detects misplaced slots and shares that ignore weights', async () => {
    const play = (command: ControllerCommand, change: (map: ShardMap) => ShardMap): Promise<string[]> =>
      audited((fixture) => {
        fixture.apply(command);
        fixture.completeMoves();
        fixture.falsify(change);
        fixture.finish();
      });
    const weighed: ControllerCommand = { ...RESHARD, weights: [[2, 3]] };
    // Swapping slots keeps the shares right, but no move accounts for it.
    const exchanged = (map: ShardMap): ShardMap => given(1, 2, [[0, 4]])(given(2, 1, [[16_000, 16_004]])(map));
    expect(await play(weighed, exchanged)).toEqual([expect.stringMatching(/plan_finished .* slot 0 is with s2/)]);
    expect(await play(move, given(2, 1, [[3, 3]]))).toEqual([expect.stringContaining('slot 3 is with s1')]);
    const even = (map: ShardMap): ShardMap => ({
      ...map,
      shards: map.shards.map((shard) => ({ ...shard, weight: 1 })),
    });
    expect(await play(weighed, even)).toEqual([expect.stringContaining('s1 had 8192 and has 4096')]);
  });

  it('checks a plan with no moves', async () => {
    const idle = await audited((fixture) => fixture.apply(RESHARD));
    expect(idle).toEqual([]);
    const violations = await audited((fixture) => {
      // The planner sees an even map, while the invariant sees an uneven one.
      fixture.falsify(given(1, 2, [[0, 99]]));
      fixture.apply(RESHARD);
    });
    expect(violations).toEqual([expect.stringContaining('s1 had 8092 and has 8092, its share is 8192.000')]);
  });
});

describe('ControllerAccounting at the start of a plan', () => {
  it('detects an executed dry run', async () => {
    const dryRun = { maxPauseMs: DRY_RUN_PAUSE_MS };
    for (const command of [
      { kind: 'reshard', shards: 3, ...dryRun },
      { ...move, ...dryRun },
    ] as ControllerCommand[]) {
      const violations = await audited((fixture) => fixture.apply(command));
      expect(violations).toEqual([expect.stringContaining('plan p1 was a dry run')]);
    }
  });

  it('detects automatic balancing while it is disabled', async () => {
    const balance: ControllerCommand = {
      kind: 'balance',
      moves: [{ from: 1, to: 2, slots: SLOTS }],
      auto: true,
      cause: 'c',
    };
    const play = (change: (fixture: Fixture) => void): Promise<string[]> =>
      audited((fixture) => {
        fixture.apply({ kind: 'balance_settings', auto: true });
        change(fixture);
        fixture.apply(balance);
        expect(fixture.controller.latest.kind).toBe('balance');
      });
    expect(await play(() => {})).toEqual([]);
    const forbidden = await play(({ controller: { machine } }) => {
      const { balance: settings, ...others } = machine.settings();
      machine.settings = () => ({ ...others, balance: { ...settings, auto: false } });
    });
    expect(forbidden).toEqual([expect.stringContaining('started while automatic balancing is disabled')]);
  });

  it('detects a reused plan id', async () => {
    const { apply } = ControllerStateMachine.prototype;
    const play = (): Promise<string[]> =>
      audited((fixture) => {
        fixture.apply(move);
        fixture.completeMoves();
        fixture.finish();
        fixture.apply({ kind: 'reshard', shards: 2 });
      });
    expect(await play()).toEqual([]);
    ControllerStateMachine.prototype.apply = function (this: ControllerStateMachine, entry) {
      const result = apply.call(this, entry);
      return result?.kind === 'plan_started' ? { ...result, plan: 'p1' } : result;
    };
    try {
      expect(await play()).toEqual([expect.stringContaining('plan id p1 was reused')]);
    } finally {
      ControllerStateMachine.prototype.apply = apply;
    }
  });

  it('detects weights that differ from the request', async () => {
    const violations = await audited((fixture) => {
      fixture.controller.apply({ kind: 'reshard', shards: 2, weights: [[1, 2]] });
      const map = fixture.controller.map;
      fixture.apply({ kind: 'plan_control', plan: 'p1', action: 'cancel' });
      fixture.finish();
      fixture.falsify(() => map);
      fixture.apply({ kind: 'reshard', shards: 2, weights: [[1, 5]] });
    });
    expect(violations).toEqual([expect.stringContaining('s1 has weight 2, not 5')]);
  });
});
