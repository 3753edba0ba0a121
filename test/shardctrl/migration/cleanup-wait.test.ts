/** The wait for a destination that still stores rows of the slots. */
import { expect, it } from 'vitest';
import type { UnownedRowHolders } from '../../../src/shardctrl/index.ts';
import { PlanWorld } from '../support/plan-world.ts';

/** Starts a move and checks that its export has not begun after `waitMs`. */
async function waitingFor(holders: UnownedRowHolders, waitMs: number): Promise<PlanWorld> {
  const world = await PlanWorld.make(2);
  const calls: string[] = [];
  world.fault = ({ what }) => {
    calls.push(what);
    return {};
  };
  world.unownedRowHolders = holders;
  world.elect();
  world.apply({ kind: 'move', slots: [[0, 9]], to: 2 });
  await world.scheduler.runFor(waitMs);
  expect(calls).not.toContain('begin_export');
  return world;
}

it('waits as long as the leader takes', async () => {
  const world = await waitingFor('leader', 300_000);
  world.unownedRowHolders = 'none';
  expect((await world.untilFinished()).status).toBe('done');
});

it('gives up on a follower after a minute', async () => {
  const world = await waitingFor('followers', 55_000);
  expect((await world.untilFinished()).status).toBe('done');
});

it('ends when the plan is cancelled', async () => {
  const world = await waitingFor('leader', 1_000);
  world.apply({ kind: 'plan_control', plan: 'p1', action: 'cancel' });
  expect((await world.untilFinished()).status).toBe('cancelled');
});
