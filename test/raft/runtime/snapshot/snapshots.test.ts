/** Tests log compaction and the sending, receiving and installation of snapshots. */
import { describe, expect, it } from 'vitest';
import type { EngineRange } from '../../../../src/raft/index.ts';
import { chainOf, registerKey } from '../chain-machine.ts';
import { GROUP, World } from '../world.ts';
import { BIG, fat, framesOf, TINY, withLaggard } from './laggard.ts';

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
    await world.until(() => corrupt.host.failed(GROUP) !== undefined);
    expect(corrupt.host.failed(GROUP)?.reason).toMatch(/rotten/);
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
    await world.until(() => corrupt.host.failed(GROUP) !== undefined);
    expect(corrupt.host.failed(GROUP)?.reason).toMatch(/cannot be decoded/);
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

  it('gets another one when the sender dies midway', { tags: 'slow' }, async () => {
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

  it('deletes a partial snapshot after the sender times out', { tags: 'slow' }, async () => {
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

  it('deletes a partial snapshot from a deposed leader', { tags: 'slow' }, async () => {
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

  it('is sent at most a window of frames at a time', { tags: 'slow' }, async () => {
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

  it('has exactly the state at the snapshot index after installing it', { tags: 'slow' }, async () => {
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

  it('is retried with backoff if it cannot open the snapshot', { tags: 'slow' }, async () => {
    const { world, n3 } = await withLaggard('useless', fat(30));
    const frames = framesOf(world.leader!);
    n3.machine = {
      beforeOpen: (engine) => {
        if (engine.get(registerKey('k0')) !== undefined)
          throw Object.assign(new Error('it is of another version'), { code: 'STATE_CORRUPT' });
      },
    };
    await world.run(n3.start());
    await world.scheduler.runFor(60_000);
    expect(frames.filter(({ kind }) => kind === 'begin').length).toBeLessThan(20);
    n3.machine = {};
    await world.until(() => n3.replica.applied === world.leader!.replica.applied, 10_000);
    await world.end();
  });

  it('logs and drops a snapshot that cannot be opened', async () => {
    const { world, n3 } = await withLaggard('unopenable', fat(30));
    let opened = 0;
    n3.machine = {
      beforeOpen: () => {
        if (++opened === 2) throw Object.assign(new Error('a row is corrupt'), { code: 'STATE_CORRUPT' });
      },
    };
    await world.run(n3.start());
    await world.converged();
    expect(n3.events).toContain('error cannot open received snapshot: a row is corrupt');
    expect(n3.replica.failure).toBeNull();
    await world.scheduler.runFor(1000);
    expect(await n3.engines.list()).toHaveLength(1);
    await world.end();
  });
});

describe('compaction', () => {
  it('bounds the log in memory, and a restart still finds everything', { tags: 'slow' }, async () => {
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

describe('closing a host or removing a group during a snapshot', { tags: 'slow' }, () => {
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
