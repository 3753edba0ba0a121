/** Tests snapshots under write load, crashes, packet loss and slow links. */
import { describe, expect, it } from 'vitest';
import { Channel } from '../../../../src/raft/index.ts';
import { slowLink } from '../../../support/transport/slow-link.ts';
import { chainOf } from '../chain-machine.ts';
import { GROUP, World, type WorldNode } from '../world.ts';
import { BIG, fat, framesOf, TINY, withLaggard } from './laggard.ts';

/** Size of a replica's in-memory log, as the core counts it. */
const logBytesOf = (node: WorldNode): number => {
  const { replica } = node;
  const entries = replica.entriesFrom(replica.status().firstIndex, Number.POSITIVE_INFINITY);
  return entries.reduce((sum, entry) => sum + entry.data.length + 32, 0);
};

/**
 * n3 needs a 1 MB snapshot at 200 ms per page while clients write 250 kB/s. Without retention, the 20 kB log limit
 * would compact past the snapshot during every transfer.
 */
async function withSteadyWrites(seed: string) {
  const { world, n3 } = await withLaggard(seed, fat(100));
  n3.engineDelayMs = (operation) => (operation === 'write' ? 200 : 0.2);
  await world.run(n3.start());
  let writes = 0;
  let rejected = 0;
  let on = true;
  const write = (): void => {
    const { leader } = world;
    if (!on || leader === null) return;
    leader.replica.propose(Buffer.from(`b${writes++ % 50}=${BIG.slice(0, 2000)}`), {
      applied: () => undefined,
      rejected: () => rejected++,
      unknown: () => undefined,
    });
    leader.proc!.clock.after(8, write);
  };
  write();
  const stop = (): void => {
    on = false;
    expect(writes).toBeGreaterThan(100);
    expect(rejected).toBe(0);
  };
  return { world, n3, stop };
}

const restoredBy = (node: WorldNode): number =>
  node.events.filter((event) => event.includes('restored from a snapshot')).length;

describe('a replica that needs a snapshot under load', () => {
  it('catches up with a single snapshot', async () => {
    const { world, n3, stop } = await withSteadyWrites('steady');
    const caughtUp = (): boolean => n3.replica.applied >= world.leader!.replica.applied - 20;
    await world.until(() => restoredBy(n3) > 0 && caughtUp(), 10_000);
    n3.engineDelayMs = () => 0.2;
    await world.scheduler.runFor(5_000);
    expect(caughtUp()).toBe(true);
    expect(restoredBy(n3)).toBe(1);
    // The retained entries are released.
    expect(logBytesOf(world.leader!)).toBeLessThan(3 * TINY.snapshotLogBytes);
    stop();
    await world.converged();
    await world.end();
  });

  it.each([60, 300])('needs only one if it takes %i ms to open', async (openMs) => {
    const { world, n3, stop } = await withSteadyWrites('slow to open');
    n3.machine = { beforeOpen: () => new Promise((resolve) => n3.proc!.clock.after(openMs, resolve)) };
    const caughtUp = (): boolean => n3.replica.applied >= world.leader!.replica.applied - 50;
    await world.until(() => restoredBy(n3) > 0 && caughtUp(), 15_000);
    await world.scheduler.runFor(10_000);
    expect([restoredBy(n3), caughtUp()]).toEqual([1, true]);
    stop();
    n3.engineDelayMs = () => 0.2;
    await world.converged();
    await world.end();
  });
});

describe('a crash of the receiver', () => {
  it('at any step leaves the old or the new state intact', async () => {
    let switched = 0;
    let old = 0;
    for (let step = 0; step < 60; step++) {
      const kind = step % 2 === 0 ? 'power-cut' : 'kill';
      const { world, n3 } = await withLaggard(`receiver ${step}`, fat(40));
      const end = framesOf(world.leader!);
      await world.run(n3.start());
      // Crash between the last frame and the removal of the old engine.
      await world.until(() => end.some((frame) => frame.kind === 'end'));
      let left = step;
      await world.scheduler.runWhile(() => left-- > 0);
      n3.crash(kind);
      await world.run(n3.start());
      expect(n3.host.failed(GROUP)).toBeUndefined();
      expect(await n3.engines.list()).toHaveLength(1);
      // The old state may lack its last write, which the log has.
      if (n3.chain.count <= 1) old++;
      else switched++;
      const all = ['before=1', ...fat(40)];
      expect(n3.chain.chain).toBe(chainOf(all.slice(0, n3.chain.count)));
      await world.converged();
      expect(n3.chain.chain).toBe(chainOf(all));
      await world.end();
    }
    expect(old).toBeGreaterThan(0);
    expect(switched).toBeGreaterThan(0);
  });
});

describe('a replica that needs a large snapshot', () => {
  it('receives no duplicate frames on a lossless link', async () => {
    const { world, n3 } = await withLaggard('speed', fat(400));
    const sent = framesOf(world.leader!);
    const fromMs = world.scheduler.nowMs;
    n3.engineDelayMs = (operation) => (operation === 'write' ? 20 : 0.2);
    await world.run(n3.start());
    await world.until(() => n3.replica.applied === world.leader!.replica.applied);
    const rows = sent.filter((frame) => frame.kind === 'rows');
    expect(rows.length).toBeGreaterThan(10);
    expect(new Set(rows.map((frame) => frame.seq)).size).toBe(rows.length);
    // 16 pages of 20 ms each, plus reconnection and an election timeout.
    expect(world.scheduler.nowMs - fromMs).toBeLessThan(2500);
    await world.end();
  });

  it('gets it despite lost, duplicated and reordered frames', async () => {
    for (let seed = 0; seed < 5; seed++) {
      const { world, n3 } = await withLaggard(`bad line ${seed}`, fat(150));
      world.network.setFaults({
        loss: 0.1,
        duplicate: 0.2,
        reorder: 0.2,
        reorderMs: 2000,
        unordered: [Channel.Raft, Channel.Snapshot],
      });
      await world.run(n3.start());
      await world.until(() => n3.replica.applied >= world.leader!.replica.status().firstIndex - 1, 300_000);
      world.network.setFaults({ loss: 0, duplicate: 0, reorder: 0 });
      await world.converged();
      expect(n3.chain.chain).toBe(chainOf(['before=1', ...fat(150)]));
      await world.scheduler.runFor(1000);
      expect(await n3.engines.list()).toHaveLength(1);
      await world.end();
    }
  });

  it('discards unapplied entries that the snapshot covers', async () => {
    const world = await World.ready('behind', TINY);
    const n3 = world.nodes[2]!;
    await world.put(['before=1']);
    await world.converged();
    // Stall the current engine with one slow write. The new engine is fast.
    n3.engineDelayMs = (operation) => {
      if (operation !== 'write') return 0.2;
      n3.engineDelayMs = () => 0.2;
      return 20_000;
    };
    const huge = 'x'.repeat(2_000_000);
    await world.put(Array.from({ length: 12 }, (_, i) => `huge${i}=${huge}`));
    await world.until(() => n3.replica.commit === world.leader!.replica.commit);
    await world.scheduler.runFor(100);
    expect(n3.replica.applied).toBeLessThan(n3.replica.commit);
    world.network.isolate(n3.id, world.nodes);
    // Exceed the in-flight limit, since messages in flight arrive after the partition heals.
    await world.put([...Array.from({ length: 3 }, (_, i) => `other${i}=${huge}`), 'huge11=gone', ...fat(30)]);
    await world.until(() => world.leader!.replica.status().firstIndex > n3.replica.lastIndex + 1);
    await world.until(() => world.leader!.replica.retainedBytes === 0);
    world.network.heal();
    await world.until(() => restoredBy(n3) === 1, 15_000);
    await world.put(['after=1']);
    await world.converged();
    expect(n3.chain.register('huge11')).toBe('gone');
    await world.end();
  });

  it('handles snapshots in quick succession under load', async () => {
    const { world, n3 } = await withLaggard('quick', fat(50));
    const leader = world.leader!;
    const seen: boolean[] = [];
    n3.engineDelayMs = () => 15;
    await world.run(n3.start());
    for (let i = 0; i < 400; i++) {
      leader.propose(`more${i}=${BIG}`);
      await world.scheduler.runFor(10);
      seen.push(n3.replica.snapshotIncoming);
    }
    n3.engineDelayMs = () => 0.2;
    await world.converged();
    expect(seen.includes(true)).toBe(true);
    expect(n3.chain.count).toBe(451);
    await world.end();
  });
});

const MIB = 1024 * 1024;

const values = (count: number, bytes: number): string[] =>
  Array.from({ length: count }, (_, i) => `k${i}=${'x'.repeat(bytes)}`);

describe('snapshot retransmission', () => {
  it('completes on a link where a page takes longer than the initial timeout', async () => {
    // 24 MiB at 768 KiB/s takes about 33 s without retransmissions.
    const { world, n3 } = await withLaggard('slow line', values(24, MIB - 100));
    const { transport, clock } = world.leader!.proc!;
    const link = slowLink(transport, clock, 768 * 1024);
    await world.run(n3.start());
    await world.until(() => n3.replica.applied === world.leader!.replica.applied, 180_000);
    expect(link.sentBytes[Channel.Snapshot]).toBeLessThan(2 * 24 * MIB);
    await world.end();
  });

  it('resumes at full speed after an outage', async () => {
    const { world, n3 } = await withLaggard('silent line', values(60, 100_000));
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
    const { world, n3 } = await withLaggard('small and swallowed', values(60, 1_000));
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
    const { world, n3 } = await withLaggard(`slow ${slow}`, values(30, 10_000));
    await world.run(n3.start());
    n3.engineDelayMs = (operation) => (operation === slow ? 30_000 : 0.2);
    await world.until(() => n3.replica.applied === world.leader!.replica.applied, 300_000);
    n3.engineDelayMs = () => 0.2;
    await world.end();
  });
});
