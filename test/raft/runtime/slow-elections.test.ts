/** Disks on which one sync takes longer than an election timeout: all, as where one storage serves all machines, or some. */
import { describe, expect, it } from 'vitest';
import { World } from './world.js';

describe('a group whose leader has died', () => {
  it.each([800, 1_200, 2_000, 3_500])(
    'has another one, though a sync takes %i ms and a timeout 1,000',
    async (syncMs) => {
      const world = await World.ready('slow disks', { heartbeatMs: 100, electionTimeoutMs: 1_000 });
      await world.put(['before=1']);
      world.leader!.crash('kill');
      for (const { life } of world.running) life!.log.setSyncLatency(0.9 * syncMs, 1.1 * syncMs);
      await world.until(() => world.leader !== null, 60_000);
      for (const { life } of world.running) life!.log.setSyncLatency(1, 1);
      await world.put(['after=1']);
      await world.end();
    },
  );

  it.each([
    [3, [2]],
    [3, [3]],
    [5, [2, 4]],
  ])(
    'has another one, though of %i disks those of %j take 3,000 ms, and no majority does without them',
    async (size, slow) => {
      const world = await World.ready('some slow disks', { heartbeatMs: 100, electionTimeoutMs: 1_000 }, size);
      await world.put(['before=1']);
      world.leader!.crash('kill');
      for (const id of slow) world.nodes[id - 1]!.life!.log.setSyncLatency(3_000, 3_000);
      const fromMs = world.scheduler.nowMs;
      await world.until(() => world.leader !== null);
      // Votes in a few terms at most, and the first entry.
      expect(world.scheduler.nowMs - fromMs).toBeLessThan(20_000);
      await world.end();
    },
  );
});
