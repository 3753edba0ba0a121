/** The member driver under controller failover at every call. */

import { describe, expect, it } from 'vitest';
import { LEADER_FAILURES } from '../support/leader-failures.ts';
import { hasLeft, isInAnyGroup, lose, replace, SETTINGS, untilSettled } from '../support/member-helpers.ts';
import { type MemberCall, MemberWorld } from '../support/member-world.ts';
import type { Fault } from '../support/plan-world.ts';

/** Long enough for all delayed messages to arrive. */
const LATE_MS = 6_000;

/** Runs `act` shortly after the first rebuild starts. */
function onRebuild(world: MemberWorld, act: () => void): void {
  let done = false;
  world.controller.machine.onChange(() => {
    if (done || !world.controller.machine.changes().some(({ rebuild }) => rebuild === true)) return;
    done = true;
    world.scheduler.after(60, act);
  });
}

interface Scenario {
  readonly name: string;
  /** Empty nodes, in addition to three nodes with two shards. */
  readonly spareNodes: number;
  readonly begin: (world: MemberWorld) => void;
  readonly fault?: (call: MemberCall, world: MemberWorld) => Fault;
  readonly isDone: (world: MemberWorld) => boolean;
}

const scenarios: readonly Scenario[] = [
  {
    name: 'draining the leader of all groups',
    spareNodes: 1,
    begin: (world) => world.apply({ kind: 'drain_node', node: 'n1' }),
    isDone: (world) => hasLeft(world, 'n1'),
  },
  {
    name: 'rebuilding a down node',
    spareNodes: 1,
    begin: (world) => lose(world, 'n3'),
    isDone: (world) => !isInAnyGroup(world, 'n3'),
  },
  {
    name: 'a node returns during its rebuild',
    spareNodes: 1,
    begin: (world) => {
      lose(world, 'n3');
      onRebuild(world, () => world.comeBack('n3'));
    },
    isDone: (world) => isInAnyGroup(world, 'n4') && world.isUp('n3'),
  },
  {
    name: 'the replacement node goes down',
    spareNodes: 1,
    begin: (world) => {
      lose(world, 'n3');
      onRebuild(world, () => {
        world.goDown('n4');
        world.scheduler.after(2_000, () => world.comeBack('n4'));
      });
    },
    isDone: (world) => !isInAnyGroup(world, 'n3'),
  },
  {
    name: 'aborting a change with an unreachable learner',
    spareNodes: 1,
    begin: (world) => {
      world.goDown('n4');
      world.apply(replace(1, 'n1', 'n4'));
    },
    isDone: (world) => world.controller.machine.changes().length === 0,
  },
  {
    name: 'draining the node of a learner',
    spareNodes: 1,
    begin: (world) => void world.apply(replace(1, 'n1', 'n4')),
    fault: (call, world) => {
      if (call.what.startsWith('step')) world.apply({ kind: 'drain_node', node: 'n4' });
      return {};
    },
    isDone: (world) => hasLeft(world, 'n4'),
  },
];

async function startScenario(scenario: Scenario): Promise<MemberWorld> {
  const world = await MemberWorld.make(3, 2, scenario.spareNodes, SETTINGS);
  world.fault = (call) => scenario.fault?.(call, world) ?? {};
  world.elect();
  scenario.begin(world);
  return world;
}

async function untilFinished(world: MemberWorld, { name, isDone }: Scenario): Promise<void> {
  await world.until(() => world.isSettled() && isDone(world), `scenario does not finish: ${name}`);
  await world.scheduler.runFor(LATE_MS);
  await untilSettled(world);
  world.expectConsistent();
}

const failures: Record<string, (world: MemberWorld) => Fault> = {
  ...LEADER_FAILURES,
  'steps down while the call is in flight': () => ({ request: 'lost', duplicateAfterMs: 700 }),
};

describe('controller failover at each call of the member driver', () => {
  for (const scenario of scenarios) {
    for (const [how, fail] of Object.entries(failures)) {
      it(`${scenario.name}: the leader ${how}`, async () => {
        const baseline = await startScenario(scenario);
        await baseline.until(
          () => baseline.isSettled() && scenario.isDone(baseline),
          'the run without failover does not finish',
        );
        const calls = baseline.calls.length;
        expect(calls).toBeGreaterThan(5);
        for (let failAt = 1; failAt <= calls; failAt++) {
          const world = await startScenario(scenario);
          const { fault } = world;
          world.fault = (call) => {
            const usual = fault(call);
            if (call.number !== failAt || call.handle !== world.leader) return usual;
            world.scheduler.after(200, () => world.elect());
            return fail(world);
          };
          try {
            await untilFinished(world, scenario);
          } catch (error) {
            throw new Error(`at call ${failAt}, ${world.calls[failAt - 1]}: ${String(error)}`);
          }
        }
      });
    }
  }
});
