/** Tests staleness tracking over more heartbeats than `Freshness` can buffer. */
import { describe, expect, it } from 'vitest';
import { SETTINGS, World, type WorldNode } from '../world.ts';

describe('a replica whose staleness is never queried', () => {
  it('still tracks it across leader changes', async () => {
    const world = await World.ready('unasked');
    const [n1, n2, n3] = world.nodes as [WorldNode, WorldNode, WorldNode];
    const writeFor = async (heartbeats: number): Promise<void> => {
      for (let i = 0; i < heartbeats; i++) {
        world.leader?.propose(`k=${i}`);
        await world.scheduler.runFor(SETTINGS.heartbeatMs);
      }
    };
    await writeFor(1_100);
    expect(n1.replica.isReadyLeader).toBe(true);
    n1.replica.transferLeader('n2');
    await world.until(() => n2.replica.isReadyLeader);
    await writeFor(1_100);
    n2.crash();
    for (const { replica } of [n1, n3]) expect(replica.stalenessMs()).toBeLessThanOrEqual(2 * SETTINGS.heartbeatMs);
    await world.end();
  });
});
