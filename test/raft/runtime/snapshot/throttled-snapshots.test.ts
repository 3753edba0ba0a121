/** Snapshots under a throttle that admits one page in about 30 s, which exceeds the idle timeouts of both ends. */
import { expect, it } from 'vitest';
import { SimClock } from '../../../support/clock.ts';
import { fixedThrottle } from '../../../support/throttle.ts';
import { GROUP, World } from '../world.ts';
import { fat, TINY } from './laggard.ts';

async function startRepair() {
  const world = new World('throttled', TINY);
  const throttle = fixedThrottle(new SimClock(world.scheduler), 300);
  world.throttle = throttle;
  for (const node of world.nodes) await world.run(node.start());
  await world.create(world.nodes);
  await world.until(() => world.nodes[0]!.replica.isReadyLeader);
  const n3 = world.nodes[2]!;
  n3.crash();
  await world.put(fat(50));
  await world.scheduler.runFor(3_000);
  await world.run(n3.start());
  await world.scheduler.runFor(3_000);
  const isRestored = (): boolean => n3.events.some((event) => event.includes('restored from a snapshot'));
  return { world, throttle, isRestored };
}

it('paces a repair, charges both ends, and keeps the stream alive meanwhile', { tags: 'slow' }, async () => {
  const { world, throttle, isRestored } = await startRepair();
  await world.scheduler.runFor(60_000);
  expect(isRestored()).toBe(false);
  await world.until(isRestored, 90_000);
  expect(world.leader!.events.filter((event) => event.includes('sending a snapshot'))).toHaveLength(1);
  expect(throttle.stats.repair.bytes).toBeGreaterThan(500_000);
  expect(throttle.stats.snapshot.bytes).toBe(throttle.stats.repair.bytes);
});

it('stops pacing a repair that writers outrun', async () => {
  const { world, isRestored } = await startRepair();
  await world.put(fat(10));
  await world.scheduler.runFor(40_000);
  expect(isRestored()).toBe(true);
});

it('sends a move only as fast as it must to stay ahead of the writers', { tags: 'slow' }, async () => {
  const world = new World('move', TINY, 4);
  const throttle = fixedThrottle(new SimClock(world.scheduler), 300);
  world.throttle = throttle;
  for (const node of world.nodes) await world.run(node.start());
  const voters = world.nodes.slice(0, 3);
  const members = voters.map((node, i) => ({ id: i + 1, node: node.id }));
  await world.run(Promise.all(voters.map((node, i) => node.host.create(GROUP, i + 1, members, i === 0))));
  const [leader, learner] = [await world.elected(), world.nodes[3]!];
  await world.put(fat(200));
  await world.run(learner.host.join(GROUP, 4));
  const steps = [{ op: 'add_learner', member: { id: 4, node: learner.id } }] as const;
  expect(leader.replica.proposeConfChange({ steps, transition: 'auto' }, leader.replica.confIndex).ok).toBe(true);
  const isRestored = (): boolean => learner.events.some((event) => event.includes('restored from a snapshot'));
  let seconds = 0;
  for (; !isRestored() && seconds < 200; seconds++) {
    await world.put(fat(1));
    await world.scheduler.runFor(1_000);
  }
  // 2 MB at twice the writers' 10 kB/s. The throttle alone would allow a quarter of that.
  expect(seconds).toBeGreaterThan(70);
  expect(seconds).toBeLessThan(130);
  expect(leader.events.filter((event) => event.includes('sending a snapshot'))).toHaveLength(1);
  expect(throttle.stats.repair.bytes).toBe(0);
});
