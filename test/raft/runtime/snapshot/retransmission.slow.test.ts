/** Tests snapshot retransmission on slow links, after outages and with a slow receiver. */
import { describe, expect, it } from 'vitest';
import { Channel } from '../../../../src/raft/index.js';
import { slowLink } from '../../../support/slow-link.js';
import { World } from '../world.js';

const MIB = 1024 * 1024;

/** Crashes n3 and writes `count` values of `bytes` each, so that it needs a snapshot. */
async function withLaggard(seed: string, count: number, bytes: number) {
  const world = await World.ready(seed, { snapshotLogBytes: 20_000 });
  const n3 = world.nodes[2]!;
  await world.put(['before=1']);
  await world.converged();
  n3.crash();
  const big = 'x'.repeat(bytes);
  await world.put(Array.from({ length: count }, (_, i) => `k${i}=${big}`));
  await world.until(() => world.leader!.replica.status().firstIndex > 10);
  return { world, n3 };
}

describe('snapshot retransmission', () => {
  it('completes on a link where a page takes longer than the initial timeout', async () => {
    // 24 MiB at 768 KiB/s takes about 33 s without retransmissions.
    const { world, n3 } = await withLaggard('slow line', 24, MIB - 100);
    const { transport, clock } = world.leader!.proc!;
    const link = slowLink(transport, clock, 768 * 1024);
    await world.run(n3.start());
    await world.until(() => n3.replica.applied === world.leader!.replica.applied, 180_000);
    expect(link.sentBytes[Channel.Snapshot]).toBeLessThan(2 * 24 * MIB);
    await world.end();
  });

  it('resumes at full speed after an outage', async () => {
    const { world, n3 } = await withLaggard('silent line', 60, 100_000);
    let silentUntilMs = Number.NaN;
    world.leader!.onSnapshotFrame = ({ seq }) => {
      if (seq === 4 && Number.isNaN(silentUntilMs)) silentUntilMs = world.scheduler.nowMs + 3_000;
      return !(world.scheduler.nowMs < silentUntilMs);
    };
    await world.run(n3.start());
    await world.until(() => n3.replica.applied === world.leader!.replica.applied);
    // The next retransmission comes up to two seconds later.
    expect(world.scheduler.nowMs - silentUntilMs).toBeLessThan(4_000);
    await world.end();
  });

  it('resends a small, entirely lost snapshot after one timeout', async () => {
    const { world, n3 } = await withLaggard('small and swallowed', 60, 1_000);
    let sent = 0;
    let silentUntilMs = Number.NaN;
    world.leader!.onSnapshotFrame = () => {
      if (sent++ === 0) silentUntilMs = world.scheduler.nowMs + 6_000;
      return world.scheduler.nowMs >= silentUntilMs;
    };
    await world.run(n3.start());
    await world.until(() => n3.replica.applied === world.leader!.replica.applied);
    // The next retransmission comes up to four seconds later.
    expect(world.scheduler.nowMs - silentUntilMs).toBeLessThan(4_500);
    await world.end();
  });

  it.each(['flush', 'open'] as const)('tolerates an engine %s that exceeds the idle timeout', async (slow) => {
    const { world, n3 } = await withLaggard(`slow ${slow}`, 30, 10_000);
    await world.run(n3.start());
    n3.engineDelayMs = (operation) => (operation === slow ? 30_000 : 0.2);
    await world.until(() => n3.replica.applied === world.leader!.replica.applied, 300_000);
    n3.engineDelayMs = () => 0.2;
    await world.end();
  });
});
