/** Two nodes of six are away, and some shards have no majority for as long. What can be done for the others must not wait for them. */
import { expect, it } from 'vitest';
import { groupsOf } from '../../src/shardctrl/index.js';
import { MemberWorld } from './member-world.js';

it('a node is drained at once, however many shards have no leader', async () => {
  const world = await MemberWorld.make(6, 200, 0);
  const down = ['n5', 'n6'];
  const lost = groupsOf(world.controller.map).filter(
    ([, { members }]) => members.filter(({ node }) => down.includes(node)).length > 1,
  );
  expect(lost.length).toBeGreaterThan(20);
  for (const node of down) world.goDown(node);
  world.elect();
  // The driver has looked around: nothing is due by itself.
  await world.scheduler.runFor(10_000);
  const askedMs = world.clock.monotonicMs();
  expect(world.apply({ kind: 'drain_node', node: 'n1' }).kind).toBe('ok');
  await world.scheduler.runWhile(
    () => world.controller.machine.changes().length === 0 && world.clock.monotonicMs() < askedMs + 600_000,
  );
  const waitedMs = world.clock.monotonicMs() - askedMs;
  expect(waitedMs).toBeLessThan(10_000);
});
