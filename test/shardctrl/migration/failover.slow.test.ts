/** The plan driver under controller failover at every call, and under random faults. */

import { describe, expect, it } from 'vitest';
import { formatSlots, type SlotRanges } from '../../../src/shardctrl/index.ts';
import { LEADER_FAILURES } from '../support/leader-failures.ts';
import { type Call, type Fault, PlanWorld } from '../support/plan-world.ts';

/** A repeatable run, replayed with a leader failure at each of its calls. */
interface Scenario {
  readonly name: string;
  readonly moved: SlotRanges;
  prepare(world: PlanWorld): void;
  /** Faults that belong to the scenario. */
  fault(call: Call, world: PlanWorld): Fault;
}

const scenarios: Scenario[] = [
  {
    name: 'a plain move',
    moved: [[0, 9]],
    prepare: () => {},
    fault: () => ({}),
  },
  {
    name: 'a move with aborted attempts',
    moved: [[0, 9]],
    prepare: (world) => {
      world.brokenCopies = 5;
    },
    fault: () => ({}),
  },
  {
    name: 'a move with a thawed round',
    moved: [[0, 9]],
    prepare: () => {},
    fault: (call, world) => {
      const early = call.what === 'install' && world.calls.filter((what) => what === 'install').length <= 2;
      return early ? { request: 'lost', duplicateAfterMs: 2_600 } : {};
    },
  },
  {
    name: 'a move with a late Install response',
    moved: [[0, 9]],
    prepare: () => {},
    fault: (call, world) => (call.what === 'install' && world.scheduler.nowMs < 2_500 ? { response: 'lost' } : {}),
  },
];

async function startScenario(scenario: Scenario): Promise<PlanWorld> {
  const world = await PlanWorld.make(2, 3, { batchSlots: 5, callTimeoutMs: 400, copiesMax: 2 });
  world.fill([[0, 9]], 2);
  world.writers([0, 4, 7, 100, 9_000], 20);
  scenario.prepare(world);
  world.fault = (call) => scenario.fault(call, world);
  world.elect();
  world.apply({ kind: 'move', slots: scenario.moved, to: 2, maxPauseMs: 2_000 });
  return world;
}

describe('RecoverController, FencedController: failover at each call of the plan driver', () => {
  for (const scenario of scenarios) {
    for (const [how, fail] of Object.entries(LEADER_FAILURES)) {
      it(`${scenario.name}: the leader ${how}`, async () => {
        const baseline = await startScenario(scenario);
        await baseline.untilFinished();
        baseline.expectConsistent();
        const calls = baseline.calls.length;
        expect(calls).toBeGreaterThan(15);
        for (let failAt = 1; failAt <= calls; failAt++) {
          const world = await startScenario(scenario);
          world.fault = (call) => {
            if (call.number !== failAt || call.driver !== world.leader) return scenario.fault(call, world);
            world.scheduler.after(200, () => world.elect());
            return fail(world);
          };
          try {
            expect((await world.untilFinished()).status).toBe('done');
            world.expectConsistent();
            expect(formatSlots(world.controller.map.shards[1]!.slots)).toBe('0-9,8192-16383');
          } catch (error) {
            throw new Error(`at call ${failAt}, ${world.calls[failAt - 1]}: ${String(error)}`);
          }
        }
      });
    }
  }
});

describe('random faults', () => {
  it.each([1, 2, 3, 4, 5, 6, 7, 8])('plans finish with one owner per slot and no data loss (seed %i)', async (seed) => {
    const world = await PlanWorld.make(2, seed, { batchSlots: 700, callTimeoutMs: 500 });
    const { random } = world;
    let healed = false;
    for (let slot = 0; slot < 16_384; slot += 10) world.fill([[slot, slot]], 2);
    world.writers([3, 3_000, 6_000, 9_000, 12_000, 15_000], 20);
    world.fault = (): Fault =>
      healed
        ? {}
        : {
            request: random.chance(0.05) ? 'lost' : 'arrives',
            response: random.chance(0.05) ? 'lost' : 'arrives',
            ...(random.chance(0.1) ? { duplicateAfterMs: random.between(1, 8_000) } : {}),
          };
    world.elect();
    for (let turn = 0; turn < 4; turn++) {
      world.apply({ kind: 'reshard', shards: random.int(1, 5), maxPauseMs: random.int(300, 3_000) });
      for (let fault = 0; fault < 4; fault++) {
        await world.scheduler.runFor(random.between(20, 700));
        await injectFaults(world);
      }
      healed = turn % 2 === 1;
      await world.untilFinished();
      healed = false;
      world.expectConsistent();
    }
  });
});

async function injectFaults(world: PlanWorld): Promise<void> {
  const { random } = world;
  if (random.chance(0.4)) {
    if (random.chance(0.5)) world.crash();
    else world.cutOff();
    await world.scheduler.runFor(random.between(0, 300));
    world.elect();
  }
  if (random.chance(0.3)) {
    const shard = random.int(1, 5);
    world.down.add(shard);
    world.scheduler.after(random.between(100, 4_000), () => world.down.delete(shard));
  }
  if (random.chance(0.1)) world.apply({ kind: 'plan_control', plan: world.plan.id, action: 'cancel' });
}
