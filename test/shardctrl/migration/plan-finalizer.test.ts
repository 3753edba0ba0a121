/** The end of a plan: retiring shards. */

import { expect, it } from 'vitest';
import { slotCounts } from '../support/memory-controller.ts';
import { PlanWorld, shrinkWithoutConfirmation } from '../support/plan-world.ts';

it('retires the empty shards left by a cancelled plan', async () => {
  const world = await PlanWorld.make(2);
  world.elect();
  world.apply({ kind: 'reshard', shards: 3 });
  world.apply({ kind: 'plan_control', plan: 'p1', action: 'cancel' });
  expect((await world.untilFinished()).status).toBe('cancelled');
  expect(slotCounts(world.controller)).toEqual([8_192, 8_192, 0]);
  world.apply({ kind: 'reshard', shards: 2 });
  expect((await world.untilFinished()).status).toBe('done');
  expect(slotCounts(world.controller)).toEqual([8_192, 8_192]);
  world.expectConsistent();
});

it('finishes with a warning if retired replicas are not deleted', { tags: 'slow' }, async () => {
  const plan = await shrinkWithoutConfirmation(2, []);
  expect(plan.status).toBe('done');
  for (const name of ['s2', 'n1', 'n2', 'n3']) expect(plan.warnings.join()).toContain(name);
});

it('waits for all retired shards together, and only briefly for unreachable nodes', { tags: 'slow' }, async () => {
  const plan = await shrinkWithoutConfirmation(3);
  expect(plan.status).toBe('done');
  expect(plan.warnings.filter((warning) => /did not confirm .* within 10 s/.test(warning))).toHaveLength(2);
});
