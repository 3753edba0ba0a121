/** Tests log compaction and the sending, receiving and installation of snapshots. */
import { describe, expect, it } from 'vitest';
import { Channel, type EngineRange, type RaftSettings } from '../../../../src/raft/index.js';
import type { SnapshotFrame } from '../../../../src/raft/runtime/snapshot/snapshot-codec.js';
import { chainOf, registerKey } from '../chain-machine.js';
import { GROUP, World, type WorldNode } from '../world.js';

const BIG = 'x'.repeat(10_000);
const TINY = { snapshotLogBytes: 20_000 };

/** `count` registers of 10 kB. */
const fat = (count: number, name = 'k'): string[] => Array.from({ length: count }, (_, i) => `${name}${i}=${i}${BIG}`);

/** Crashes n3 and writes `commands`, so that it needs a snapshot. */
async function withLaggard(
  seed: string,
  commands: readonly string[],
  settings: Partial<RaftSettings> = {},
): Promise<{ world: World; n3: WorldNode }> {
  const world = await World.ready(seed, { ...TINY, ...settings });
  const n3 = world.nodes[2]!;
  await world.put(['before=1']);
  await world.converged();
  n3.crash();
  await world.put(commands);
  await world.until(() => world.leader!.replica.status().firstIndex > 10);
  return { world, n3 };
}

const framesOf = (node: WorldNode): SnapshotFrame[] => {
  const frames: SnapshotFrame[] = [];
  node.onSnapshotFrame = (frame) => {
    frames.push(frame);
    return true;
  };
  return frames;
};

describe('a replica that needs a snapshot', () => {
  it('installs it, deletes the old engine and continues from the log', async () => {
    const commands = fat(30);
    const { world, n3 } = await withLaggard('laggard', commands);
    await world.run(n3.start());
    const engine = (await n3.engines.list())[0];
    await world.converged();
    expect(n3.chain.chain).toBe(chainOf(['before=1', ...commands]));
    expect(n3.events.some((event) => event.includes('restored from a snapshot'))).toBe(true);
    await world.put(['after=1']);
    await world.converged();
    expect(n3.chain.register('after')).toBe('1');
    await world.scheduler.runFor(1000);
    const engines = await n3.engines.list();
    expect(engines).toHaveLength(1);
    expect(engines[0]).not.toBe(engine);
    await world.end();
  });

  it('gets it from a new leader if the first finds a corrupt row', async () => {
    const commands = fat(30);
    const { world, n3 } = await withLaggard('rot', commands);
    for (const node of world.nodes) {
      node.machine = { registerFault: (value) => (/^\d+x*$/.test(value.toString('latin1')) ? null : 'rotten') };
    }
    // Restart, because machines read their options when created.
    for (const node of world.nodes.slice(0, 2)) {
      node.crash('kill');
      await world.run(node.start());
    }
    await world.until(() => world.leader !== null);
    const corrupt = world.leader!;
    const name = (await corrupt.engines.list())[0]!;
    const flipped = corrupt.engines.flipBit(name, world.random, (key) => key.equals(registerKey('k7')));
    expect(flipped).not.toBeNull();
    await world.run(n3.start());
    await world.until(() => corrupt.host.damaged(GROUP) !== undefined);
    expect(corrupt.host.damaged(GROUP)?.reason).toMatch(/rotten/);
    await world.until(() => world.leader !== null && n3.replica.applied === world.leader.replica.applied);
    for (const command of commands) {
      const [register, value] = command.split('=');
      expect(n3.chain.register(register!)).toBe(value);
    }
    expect(corrupt.fatals).toEqual([]);
    await world.end();
  });

  it('gets it from a new leader if the first has an unreadable block', async () => {
    const { world, n3 } = await withLaggard('unreadable', fat(30));
    const corrupt = world.leader!;
    const name = (await corrupt.engines.list())[0]!;
    // No client reads these rows, so only the snapshot finds the corruption.
    expect(corrupt.engines.corruptBlock(name, { next: () => 0.5 })).not.toBeNull();
    await world.run(n3.start());
    await world.until(() => corrupt.host.damaged(GROUP) !== undefined);
    expect(corrupt.host.damaged(GROUP)?.reason).toMatch(/cannot be decoded/);
    await world.until(() => world.leader !== null && n3.replica.applied === world.leader.replica.applied);
    expect(world.leader).not.toBe(corrupt);
    for (let i = 0; i < 30; i++) expect(n3.chain.register(`k${i}`)).toBe(`${i}${BIG}`);
    expect(corrupt.fatals).toEqual([]);
    await world.end();
  });

  it('causes the sending node to stop on an I/O error', async () => {
    const { world, n3 } = await withLaggard('no rows', fat(30));
    const leader = world.leader!;
    const { engine } = leader.replica;
    const snapshot = engine.snapshot.bind(engine);
    engine.snapshot = () => {
      const taken = snapshot();
      const range = taken.range.bind(taken);
      const ofState = (query: EngineRange): boolean => query.limit !== undefined;
      return {
        close: () => taken.close(),
        range: async (query) => {
          if (ofState(query)) throw Object.assign(new Error('EIO: i/o error, read'), { code: 'EIO' });
          return range(query);
        },
      };
    };
    await world.run(n3.start());
    await world.until(() => leader.fatals.length > 0);
    expect(leader.fatals.map((error) => error.message)).toEqual(['EIO: i/o error, read']);
    expect(leader.replica.isLeader).toBe(false);
    leader.fatals.length = 0;
    await world.end();
  });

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

  it('gets another one when the sender dies midway', async () => {
    const { world, n3 } = await withLaggard('sender dies', fat(200));
    const sender = world.leader!;
    const sent = framesOf(sender);
    n3.engineDelayMs = () => 30;
    await world.run(n3.start());
    await world.until(() => sent.length > 4);
    sender.crash('kill');
    await world.until(() => n3.chain.count === 201);
    await world.run(sender.start());
    await world.converged();
    await world.scheduler.runFor(1000);
    expect(await n3.engines.list()).toHaveLength(1);
    await world.end();
  });

  it('deletes a partial snapshot after the sender times out', async () => {
    const { world, n3 } = await withLaggard('half done', fat(200));
    let deliver = true;
    for (const node of world.nodes) node.onSnapshotFrame = () => deliver;
    n3.engineDelayMs = () => 30;
    await world.run(n3.start());
    await world.until(() => n3.replica.snapshotIncoming);
    deliver = false;
    // All retransmissions are dropped.
    await world.scheduler.runFor(25_000);
    expect(n3.replica.snapshotIncoming).toBe(false);
    expect(await n3.engines.list()).toHaveLength(1);
    deliver = true;
    await world.until(() => n3.chain.count === 201);
    await world.converged();
    await world.scheduler.runFor(1000);
    expect(await n3.engines.list()).toHaveLength(1);
    await world.end();
  });

  it('deletes a partial snapshot from a deposed leader', async () => {
    const { world, n3 } = await withLaggard('deposed sender', fat(200));
    let deliver = true;
    for (const node of world.nodes) node.onSnapshotFrame = () => deliver;
    n3.engineDelayMs = () => 30;
    await world.run(n3.start());
    await world.until(() => n3.replica.snapshotIncoming);
    const sender = world.leader!;
    const successor = world.nodes.find((node) => node !== sender && node !== n3)!;
    deliver = false;
    expect(sender.replica.transferLeader(successor.id)).toMatchObject({ ok: true });
    await world.until(() => n3.replica.term === successor.replica.term && successor.replica.isReadyLeader);
    await world.scheduler.runFor(1_000);
    // Well before the idle timeout.
    expect(n3.replica.snapshotIncoming).toBe(false);
    expect(await n3.engines.list()).toHaveLength(1);
    expect(n3.events.some((event) => event.includes('sender is no longer the leader'))).toBe(true);
    deliver = true;
    await world.until(() => n3.chain.count === 201);
    await world.converged();
    await world.end();
  });

  it('is sent at most a window of frames at a time', async () => {
    const { world, n3 } = await withLaggard('window', fat(400));
    const sent = framesOf(world.leader!);
    const acked = framesOf(n3);
    n3.engineDelayMs = () => 50;
    let peak = 0;
    await world.run(n3.start());
    await world.until(() => {
      const top = Math.max(-1, ...sent.map((frame) => frame.seq));
      const done = Math.max(-1, ...acked.filter(({ kind }) => kind === 'ack').map((frame) => frame.seq));
      peak = Math.max(peak, top - done);
      return n3.chain.count === 401;
    });
    expect(sent.length).toBeGreaterThan(10);
    expect(peak).toBeGreaterThan(1);
    // The window, plus slack for acknowledgements in flight.
    expect(peak).toBeLessThanOrEqual(8);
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

  it('has exactly the state at the snapshot index after installing it', async () => {
    const { world, n3 } = await withLaggard('exact', fat(50));
    const leader = world.leader!;
    leader.engineDelayMs = () => 3;
    await world.run(n3.start());
    let before = n3.replica.machine;
    let switches = 0;
    for (let i = 0; i < 300; i++) {
      leader.propose(`w${i}=${i}`);
      const untilMs = world.scheduler.nowMs + 5;
      await world.scheduler.runWhile(() => {
        const now = n3.replica.machine;
        if (now !== before) {
          before = now;
          switches++;
          expect(n3.chain.chain).toBe(leader.chain.chains.get(n3.chain.index));
        }
        return true;
      }, untilMs);
    }
    expect(switches).toBeGreaterThan(0);
    await world.converged();
    await world.end();
  });

  it('is retried with backoff if it cannot open the snapshot', async () => {
    const { world, n3 } = await withLaggard('useless', fat(30));
    const frames = framesOf(world.leader!);
    n3.machine = {
      beforeOpen: (engine) => {
        if (engine.get(registerKey('k0')) !== undefined)
          throw Object.assign(new Error('it is of another version'), { code: 'DAMAGED_STATE' });
      },
    };
    await world.run(n3.start());
    await world.scheduler.runFor(60_000);
    expect(frames.filter(({ kind }) => kind === 'begin').length).toBeLessThan(20);
    n3.machine = {};
    await world.until(() => n3.replica.applied === world.leader!.replica.applied, 10_000);
    await world.end();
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
    world.network.heal();
    await world.until(() => restoredBy(n3) === 1, 15_000);
    await world.put(['after=1']);
    await world.converged();
    expect(n3.chain.register('huge11')).toBe('gone');
    await world.end();
  });

  it('logs and drops a snapshot that cannot be opened', async () => {
    const { world, n3 } = await withLaggard('unopenable', fat(30));
    let opened = 0;
    n3.machine = {
      beforeOpen: () => {
        if (++opened === 2) throw Object.assign(new Error('a row is corrupt'), { code: 'DAMAGED_STATE' });
      },
    };
    await world.run(n3.start());
    await world.converged();
    expect(n3.events).toContain('error cannot open received snapshot: a row is corrupt');
    expect(n3.replica.damage).toBeNull();
    await world.scheduler.runFor(1000);
    expect(await n3.engines.list()).toHaveLength(1);
    await world.end();
  });
});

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
async function withSteadyWrites(seed: string, settings: Partial<RaftSettings> = {}) {
  const { world, n3 } = await withLaggard(seed, fat(100), settings);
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

  it('retains no more log than the reserve and catches up when writes stop', async () => {
    const catchUpLogBytes = 60_000;
    const { world, stop } = await withSteadyWrites('beyond the reserve', { catchUpLogBytes });
    const leader = world.leader!;
    let peak = 0;
    for (let i = 0; i < 1_000; i++) {
      await world.scheduler.runFor(10);
      peak = Math.max(peak, logBytesOf(leader));
    }
    expect(leader.events.some((event) => event.startsWith('warn log reserve exhausted'))).toBe(true);
    expect(peak).toBeGreaterThan(catchUpLogBytes);
    // Plus the entries written during buffering and the flush.
    expect(peak).toBeLessThan(2 * TINY.snapshotLogBytes + catchUpLogBytes + 40_000);
    stop();
    await world.converged();
    await world.end();
  });

  it('stops retaining log once it is down', async () => {
    const { world, n3, stop } = await withSteadyWrites('away for good');
    await world.until(() => logBytesOf(world.leader!) > 5 * TINY.snapshotLogBytes);
    n3.crash();
    await world.scheduler.runFor(2_000);
    expect(logBytesOf(world.leader!)).toBeLessThan(3 * TINY.snapshotLogBytes);
    stop();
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
      expect(n3.host.damaged(GROUP)).toBeUndefined();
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

describe('compaction', () => {
  it('bounds the log in memory, and a restart still finds everything', async () => {
    const world = await World.ready('compaction', TINY);
    const commands = fat(100);
    await world.put(commands);
    await world.converged();
    for (const node of world.nodes) {
      const { firstIndex, lastIndex } = node.replica.status();
      expect(lastIndex - firstIndex).toBeLessThan(10);
    }
    for (const node of world.nodes) node.crash();
    for (const node of world.nodes) await world.run(node.start());
    await world.elected();
    await world.converged();
    for (const node of world.nodes) expect(node.chain.chain).toBe(chainOf(commands));
    await world.end();
  });
});

describe('closing a host or removing a group during a snapshot', () => {
  it('leaves no engine open, at any step', async () => {
    for (let step = 0; step < 40; step++) {
      const { world, n3 } = await withLaggard(`close ${step}`, fat(40));
      const end = framesOf(world.leader!);
      await world.run(n3.start());
      await world.until(() => n3.replica.snapshotIncoming);
      if (step % 2 === 0) await world.until(() => end.some((frame) => frame.kind === 'end'));
      let left = step;
      await world.scheduler.runWhile(() => left-- > 0);
      if (step % 3 === 0) {
        await world.run(n3.host.remove(GROUP));
        expect(await n3.engines.list()).toEqual([]);
      }
      await world.run(n3.stop());
      await world.run(n3.start());
      if (step % 3 === 0) expect(n3.host.has(GROUP)).toBe(false);
      else await world.converged();
      await world.end();
    }
  });
});
