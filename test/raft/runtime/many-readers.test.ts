import { expect, it } from 'vitest';
import { World } from './world.js';

it('answers of large values leave time for heartbeats however many groups are read at once, and no group waits for another', async () => {
  const [GROUPS, READS, READ_MS] = [60, 10, 5];
  const world = await World.ready('many groups');
  const { host, life } = world.nodes[0]!;
  const members = world.nodes.map((node, i) => ({ id: i + 1, node: node.id }));
  const groups = Array.from({ length: GROUPS }, (_, i) => 100 + i);
  for (const [i, node] of world.nodes.entries()) {
    await world.run(Promise.all(groups.map((group) => node.host.create(group, i + 1, members, i === 0))));
  }
  await world.until(() => groups.every((group) => host.get(group)!.isReadyLeader));

  // A turn takes the time of the answers that it gives.
  const { clock } = life!;
  const nowMs = clock.monotonicMs.bind(clock);
  let [turnMs, longestMs, idleFromMs] = [0, 0, 0];
  clock.monotonicMs = () => nowMs() + turnMs;
  clock.soon = (run) =>
    void clock.after(Math.max(0, idleFromMs - nowMs()), () => {
      if (nowMs() < idleFromMs) return clock.soon(run);
      run();
      idleFromMs = nowMs() + turnMs;
      longestMs = Math.max(longestMs, turnMs);
      turnMs = 0;
    });
  const read = (group: number, answered: () => void): void => {
    const ready = (): void => {
      turnMs += READ_MS;
      answered();
    };
    host.get(group)!.read({ ready, rejected: () => expect.unreachable() });
  };
  // Its clients ask again and again.
  const [busiest, ...others] = groups as [number, ...number[]];
  const askAgain = (): void => read(busiest, askAgain);
  for (let i = 0; i < READS; i++) read(busiest, askAgain);
  let waiting = others.length * READS;
  for (const group of others) for (let i = 0; i < READS; i++) read(group, () => waiting--);
  await world.until(() => waiting === 0, 2 * GROUPS * READS * READ_MS);
  expect(longestMs).toBeLessThan(world.settings.heartbeatMs);
});
