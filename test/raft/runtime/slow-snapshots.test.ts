/** Snapshots where a step takes longer than the sender's fixed patience: over a slow line, and onto a slow disk. */
import { describe, expect, it } from 'vitest';
import { Channel } from '../../../src/raft/index.js';
import { slowLink } from '../../support/slow-link.js';
import { World } from './world.js';

const MIB = 1024 * 1024;

/** n3 is away for so long that only a snapshot brings it back: `count` values of `bytes` each. */
async function withLaggard(seed: string, count: number, bytes: number) {
  const world = await World.ready(seed, { snapshotLogBytes: 20_000 });
  const n3 = world.nodes[2]!;
  await world.put(['before=1']);
  await world.agreed();
  n3.crash();
  const big = 'x'.repeat(bytes);
  await world.put(Array.from({ length: count }, (_, i) => `k${i}=${big}`));
  await world.until(() => world.leader!.replica.status().firstIndex > 10);
  return { world, n3 };
}

describe('a replica that needs a snapshot', () => {
  it('gets it also over a line on which a page takes longer than a sender waits before it repeats', async () => {
    // 24 values of the largest size at 768 kB/s: 33 s if everything goes once.
    const { world, n3 } = await withLaggard('slow line', 24, MIB - 100);
    const { transport, clock } = world.leader!.life!;
    const line = slowLink(transport, clock, 768 * 1024);
    await world.run(n3.start());
    await world.until(() => n3.replica.applied === world.leader!.replica.applied, 180_000);
    expect(line.sentBytes[Channel.Snapshot]).toBeLessThan(2 * 24 * MIB);
    await world.end();
  });

  it('gets the rest at the speed of the line once that lets anything through again', async () => {
    const { world, n3 } = await withLaggard('silent line', 60, 100_000);
    let silentUntilMs = Number.NaN;
    world.leader!.onSnapshotFrame = ({ seq }) => {
      if (seq === 4 && Number.isNaN(silentUntilMs)) silentUntilMs = world.scheduler.nowMs + 3_000;
      return !(world.scheduler.nowMs < silentUntilMs);
    };
    await world.run(n3.start());
    await world.until(() => n3.replica.applied === world.leader!.replica.applied);
    // The next repetition comes up to two seconds later.
    expect(world.scheduler.nowMs - silentUntilMs).toBeLessThan(4_000);
    await world.end();
  });

  it('gets a small one whole with the next repetition, where the line has swallowed all of it', async () => {
    const { world, n3 } = await withLaggard('small and swallowed', 60, 1_000);
    let sent = 0;
    let silentUntilMs = Number.NaN;
    world.leader!.onSnapshotFrame = () => {
      if (sent++ === 0) silentUntilMs = world.scheduler.nowMs + 6_000;
      return world.scheduler.nowMs >= silentUntilMs;
    };
    await world.run(n3.start());
    await world.until(() => n3.replica.applied === world.leader!.replica.applied);
    // The next repetition comes up to four seconds later.
    expect(world.scheduler.nowMs - silentUntilMs).toBeLessThan(4_500);
    await world.end();
  });

  it.each(['flush', 'open'] as const)(
    'gets it also where the %s of its engine takes longer than a sender waits',
    async (slow) => {
      const { world, n3 } = await withLaggard(`slow ${slow}`, 30, 10_000);
      await world.run(n3.start());
      n3.engineDelayMs = (operation) => (operation === slow ? 30_000 : 0.2);
      await world.until(() => n3.replica.applied === world.leader!.replica.applied, 300_000);
      n3.engineDelayMs = () => 0.2;
      await world.end();
    },
  );
});
