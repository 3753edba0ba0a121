/** Tests that reported staleness is never too low, and is tight in a healthy group. */
import { describe, expect, it } from 'vitest';
import { type Message, MessageType } from '../../../../src/raft/core/index.ts';
import { Channel } from '../../../../src/raft/index.ts';
import { Freshness } from '../../../../src/raft/runtime/read/freshness.ts';
import { HeartbeatEchoes } from '../../../../src/raft/runtime/read/heartbeat-echoes.ts';
import { PauseDetector } from '../../../../src/raft/runtime/read/pause-detector.ts';
import { decodeMessages, encodeMessages, type GroupMessage } from '../../../../src/raft/transport/index.ts';
import { SeededRandom } from '../../../../src/seeded-random.ts';
import { SimClock, SimScheduler } from '../../../support/clock.ts';
import { SETTINGS, World, type WorldNode } from '../world.ts';

const BIG = 'x'.repeat(10_000);
const HEARTBEAT_MS = SETTINGS.heartbeatMs;
const BOUND_MS = 500;

/** Runs until register `k` on `node` holds `value`, checking that the node never claims to be fresh before that. */
async function expectStaleUntil(world: World, node: WorldNode, value: string): Promise<void> {
  const violations: string[] = [];
  await world.until(() => {
    if (node.chain.register('k') === value) return true;
    const { role } = node.replica;
    const ageMs = node.replica.stalenessMs();
    if (ageMs < BOUND_MS) violations.push(`${role} says ${ageMs} ms`);
    return false;
  });
  expect(violations).toEqual([]);
  await world.until(() => node.replica.stalenessMs() < BOUND_MS);
}

/** Rewrites the Raft messages that a node sends. */
function tapMessages(node: WorldNode, change: (message: Message) => Message): void {
  const { transport } = node.proc!;
  const send = transport.send.bind(transport);
  transport.send = (to, channel, frame) => {
    if (channel !== Channel.Raft) return send(to, channel, frame);
    const batch: GroupMessage[] = [];
    decodeMessages(Buffer.from(frame), (group, message) => batch.push({ group, message: change(message) }));
    return encodeMessages(batch).every((bytes) => send(to, channel, bytes));
  };
}

describe('a restarted replica', { tags: 'slow' }, () => {
  it('is stale until it has caught up', async () => {
    const world = await World.ready('away');
    const n3 = world.nodes[2]!;
    await world.put(['k=old']);
    await world.converged();
    n3.crash();
    await world.put(['k=new']);
    await world.scheduler.runFor(60_000);
    await world.run(n3.start());
    await expectStaleUntil(world, n3, 'new');
    await world.end();
  });

  it('is stale while waiting for a snapshot', async () => {
    const world = await World.ready('away long', { snapshotLogBytes: 20_000 });
    const n3 = world.nodes[2]!;
    await world.put(['k=old']);
    await world.converged();
    n3.crash();
    await world.put(Array.from({ length: 100 }, (_, i) => `a${i}=${BIG}`));
    await world.put(['k=new']);
    await world.scheduler.runFor(60_000);
    n3.engineDelayMs = (operation) => (operation === 'write' ? 200 : 0.2);
    await world.run(n3.start());
    await expectStaleUntil(world, n3, 'new');
    expect(n3.events.some((event) => event.includes('restored from a snapshot'))).toBe(true);
    await world.end();
  });
});

describe('a process pause or host suspend', () => {
  it.each([
    ['leader', 'paused', 0],
    ['follower', 'paused', 2],
    ['leader', 'asleep', 0],
    ['follower', 'asleep', 2],
  ])('does not make buffered messages look fresh: %s, %s', { tags: 'slow' }, async (_, how, place) => {
    const world = await World.ready(`${how} ${place}`);
    const paused = world.nodes[place]!;
    await world.put(['k=old']);
    await world.converged();
    const { clock } = paused.proc!;
    if (how === 'asleep') clock.suspend();
    else clock.pause();
    const others = world.nodes.filter((node) => node !== paused);
    await world.until(() => others.some((node) => node.replica.isReadyLeader));
    await world.scheduler.runFor(3_000);
    const pending = others.find((node) => node.replica.isReadyLeader)!.propose('k=new');
    await world.until(() => pending.outcome !== null);
    await world.scheduler.runFor(30_000);
    clock.resume();
    await expectStaleUntil(world, paused, 'new');
    await world.end();
  });
});

describe('a leader deposed during a pause', () => {
  it('does not make its remaining followers look fresh', { tags: 'slow' }, async () => {
    const world = await World.ready('vouches', {}, 5);
    const [n1, n2, n3, n4, n5] = world.nodes as [WorldNode, WorldNode, WorldNode, WorldNode, WorldNode];
    await world.put(['k=old']);
    await world.converged();
    world.network.split(['n1', 'n2'], ['n3', 'n4', 'n5']);
    n1.proc!.clock.pause();
    const others = [n3, n4, n5];
    await world.until(() => others.some((node) => node.replica.isReadyLeader));
    const pending = others.find((node) => node.replica.isReadyLeader)!.propose('k=new');
    await world.until(() => pending.outcome !== null);
    await world.scheduler.runFor(30_000);
    expect(n2.replica.term).toBe(n1.replica.term);
    n1.proc!.clock.resume();
    let heard = false;
    const untilMs = world.scheduler.nowMs + 5_000;
    await world.scheduler.runWhile(() => {
      heard ||= n2.replica.leaderAgeMs() < BOUND_MS;
      expect(n2.replica.stalenessMs()).toBeGreaterThan(30_000);
      return true;
    }, untilMs);
    expect(heard).toBe(true);
    world.network.heal();
    await expectStaleUntil(world, n2, 'new');
    await world.end();
  });

  it('does not treat delayed responses as fresh', async () => {
    const world = await World.ready('answers held back');
    const [n1, n2, n3] = world.nodes as [WorldNode, WorldNode, WorldNode];
    await world.put(['k=old']);
    await world.converged();
    const answered = new Set<string>();
    for (const node of [n2, n3]) {
      tapMessages(node, (message) => {
        if (message.type === MessageType.HeartbeatResponse && answered.size < 2 && answered.add(node.id).size === 2)
          world.network.split(['n1'], ['n2', 'n3']);
        return message;
      });
    }
    await world.until(() => answered.size === 2);
    n1.proc!.clock.pause();
    await world.until(() => n2.replica.isReadyLeader || n3.replica.isReadyLeader);
    const successor = n2.replica.isReadyLeader ? n2 : n3;
    const pending = successor.propose('k=new');
    await world.until(() => pending.outcome !== null);
    // Keep n1 from learning the new term: crash the successor and drop n1's messages.
    successor.crash();
    const { transport } = n1.proc!;
    const send = transport.send.bind(transport);
    transport.send = () => true;
    n1.proc!.clock.resume();
    await world.scheduler.runFor(3 * HEARTBEAT_MS);
    expect(n1.replica.role).toBe('leader');
    world.network.heal();
    world.scheduler.after(3 * HEARTBEAT_MS, () => {
      transport.send = send;
    });
    await expectStaleUntil(world, n1, 'new');
    await world.end();
  });
});

describe('a delayed heartbeat', () => {
  it('does not make a follower look fresh', async () => {
    const world = await World.ready('held back');
    const n3 = world.nodes[2]!;
    await world.put(['k=old']);
    await world.converged();
    // A heartbeat counts only if it echoes an earlier response.
    await world.scheduler.runFor(3 * HEARTBEAT_MS);
    world.network.split(['n3'], ['n1', 'n2']);
    // Shorter than the connection timeout, so the old heartbeats are eventually delivered.
    await world.scheduler.runFor(3 * HEARTBEAT_MS);
    await world.put(['k=new']);
    await world.scheduler.runFor(5_000);
    world.network.heal();
    await expectStaleUntil(world, n3, 'new');
    await world.end();
  });

  it('is ignored if its nonce is unknown', () => {
    const echoes = new HeartbeatEchoes(new SeededRandom(1));
    const [first, second] = [echoes.issue(10), echoes.issue(20)];
    expect([first, second].map((nonce) => echoes.sentAtMs(nonce))).toEqual([10, 20]);
    expect([0, first - 1, second + 1].map((nonce) => echoes.sentAtMs(nonce))).toEqual([null, null, null]);
    for (let i = 0; i < 1_023; i++) echoes.issue(30 + i);
    expect([first, second].map((nonce) => echoes.sentAtMs(nonce))).toEqual([null, 20]);
    // Nonces do not survive a restart.
    const later = new HeartbeatEchoes(new SeededRandom(2));
    later.issue(5);
    expect(later.sentAtMs(second)).toBeNull();
  });
});

describe('staleness in normal operation', () => {
  it('stays near two heartbeat intervals, idle or busy', { tags: 'slow' }, async () => {
    const world = await World.ready('well');
    await world.put(['k=0']);
    await world.converged();
    await world.scheduler.runFor(4 * HEARTBEAT_MS);
    const worst = new Map<string, number>();
    const watch = async (durationMs: number): Promise<void> => {
      const endMs = world.scheduler.nowMs + durationMs;
      await world.scheduler.runWhile(() => {
        for (const { id, replica } of world.nodes) worst.set(id, Math.max(worst.get(id) ?? 0, replica.stalenessMs()));
        return true;
      }, endMs);
    };
    await watch(2_000);
    for (let i = 0; i < 200; i++) {
      world.leader!.propose(`k=${i}`);
      await watch(5);
    }
    for (const ageMs of worst.values()) expect(ageMs).toBeLessThanOrEqual(2.2 * HEARTBEAT_MS);
    await world.end();
  });

  it.each([
    ['leader', 'forward', 0, 3_600_000],
    ['leader', 'back', 0, -3_600_000],
    ['follower', 'forward', 2, 3_600_000],
    ['follower', 'back', 2, -3_600_000],
  ])(
    'recovers within four heartbeats when the clock of a %s is set %s',
    { tags: 'slow' },
    async (_, how, place, byMs) => {
      const world = await World.ready(`set ${how} ${place}`);
      const set = world.nodes[place]!;
      const others = world.nodes.filter((node) => node !== set);
      await world.put(['k=1']);
      for (let i = 0; i < 20; i++) {
        await world.scheduler.runFor(20 * HEARTBEAT_MS + 7);
        const atMs = world.scheduler.nowMs;
        set.proc!.clock.jumpWall(byMs);
        expect(set.replica.stalenessMs()).toBeGreaterThan(1_000_000);
        await world.scheduler.runWhile(
          () => {
            for (const { replica } of others) expect(replica.stalenessMs()).toBeLessThanOrEqual(4.2 * HEARTBEAT_MS);
            return true;
          },
          atMs + 3 * HEARTBEAT_MS,
        );
        for (const { replica } of world.nodes) expect(replica.stalenessMs()).toBeLessThanOrEqual(4.2 * HEARTBEAT_MS);
      }
      expect(world.leader).toBe(world.nodes[0]);
      await world.end();
    },
  );

  it('is bounded from the first heartbeat of a new leader', async () => {
    for (let i = 0; i < 5; i++) {
      const world = await World.ready(`first heartbeat ${i}`);
      const [n1, n2, n3] = world.nodes as [WorldNode, WorldNode, WorldNode];
      await world.put(['k=1']);
      const bounds: number[] = [];
      for (const node of [n2, n3]) {
        tapMessages(node, (message) => {
          if (message.type === MessageType.Heartbeat) bounds.push(message.commitBound);
          return message;
        });
      }
      n1.crash();
      await world.until(() => n2.replica.isReadyLeader || n3.replica.isReadyLeader);
      // A read triggers heartbeats immediately.
      const read = world.leader!.read((chain) => chain.register('k'));
      await world.until(() => read.value === '1');
      expect(bounds.length).toBeGreaterThan(0);
      for (const bound of bounds) expect(bound).toBeLessThan(1_000);
      await world.end();
    }
  });

  it('grows on a partitioned leader', async () => {
    const world = await World.ready('cut off');
    const n1 = world.nodes[0]!;
    await world.put(['k=1']);
    await world.scheduler.runFor(1_000);
    world.network.split(['n1'], ['n2', 'n3']);
    await world.scheduler.runFor(300);
    expect(n1.replica.role).toBe('leader');
    expect(n1.replica.stalenessMs()).toBeGreaterThanOrEqual(300);
    expect(n1.replica.leaderAgeMs()).toBeGreaterThanOrEqual(300);
    await world.end();
  });
});

describe('Freshness', () => {
  it('uses the latest bound that has been applied', () => {
    const freshness = new Freshness();
    expect(freshness.asOfMs(100)).toBe(Number.NEGATIVE_INFINITY);
    freshness.note(5, 10, 0);
    freshness.note(7, 20, 0);
    freshness.note(9, 30, 0);
    expect([4, 5, 6, 8, 9].map((applied) => freshness.asOfMs(applied))).toEqual([
      Number.NEGATIVE_INFINITY,
      10,
      10,
      20,
      30,
    ]);
    expect(freshness.asOfMs(9)).toBe(30);
  });

  it('lets a newer, lower bound supersede older ones', () => {
    const freshness = new Freshness();
    freshness.note(12, 10, 0);
    freshness.note(8, 20, 0);
    expect(freshness.asOfMs(8)).toBe(20);
  });

  it('prunes reached bounds without being queried', () => {
    const freshness = new Freshness();
    for (let i = 1; i <= 2_000; i++) freshness.note(i, i, i - 1);
    expect(freshness.asOfMs(2_000)).toBe(2_000);
    // The old leader's bounds are never reached, but the new leader's is.
    for (let i = 2_001; i <= 4_000; i++) freshness.note(i + 10, i, 2_000);
    freshness.note(2_000, 4_001, 2_000);
    expect(freshness.asOfMs(2_000)).toBe(4_001);
  });

  it('limits the number of pending bounds', () => {
    const freshness = new Freshness();
    for (let i = 1; i <= 100_000; i++) freshness.note(i, i, 0);
    // The oldest bounds are kept, since they are reached first.
    expect(freshness.asOfMs(1_000)).toBe(1_000);
    expect(freshness.asOfMs(100_000)).toBe(1_024);
    freshness.note(100_001, 100_001, 100_000);
    expect(freshness.asOfMs(100_001)).toBe(100_001);
  });
});

describe('PauseDetector', () => {
  const setUp = () => {
    const scheduler = new SimScheduler();
    const clock = new SimClock(scheduler);
    const detector = new PauseDetector(clock, 100);
    const tick = async (afterMs: number): Promise<number> => {
      await scheduler.runFor(afterMs);
      detector.tick();
      return detector.asOfMs();
    };
    return { clock, detector, tick };
  };

  it('backdates messages for one heartbeat interval after a late tick', async () => {
    const { tick } = setUp();
    const seen: number[] = [];
    for (const afterMs of [50, 50, 5_000, 50, 50, 50]) seen.push(await tick(afterMs));
    expect(seen).toEqual([50, 100, 100, 100, 5_200, 5_250]);
  });

  it('adds clock jumps to its time and never goes back', async () => {
    const { clock, detector, tick } = setUp();
    await tick(50);
    for (const [byMs, nowMs] of [
      [600_000, 600_050],
      [900, 600_050],
      [-5_000, 605_050],
    ] as const) {
      clock.jumpWall(byMs);
      expect(detector.nowMs()).toBe(nowMs);
      expect(detector.asOfMs()).toBe(50);
    }
    const seen: number[] = [];
    for (let i = 0; i < 4; i++) seen.push(await tick(50));
    expect(seen).toEqual([50, 50, 605_200, 605_250]);
  });

  it('advances even if every tick is late', async () => {
    const { tick } = setUp();
    const seen: number[] = [];
    for (let i = 0; i < 5; i++) seen.push(await tick(150));
    expect(seen).toEqual([0, 0, 150, 300, 450]);
  });

  it('remembers earlier ticks', async () => {
    const { detector, tick } = setUp();
    await tick(50);
    await tick(50);
    expect([0, 1, 2, 3].map((ago) => detector.asOfMs(ago))).toEqual([100, 50, 0, Number.NEGATIVE_INFINITY]);
    expect(detector.asOfMs(Number.POSITIVE_INFINITY)).toBe(Number.NEGATIVE_INFINITY);
  });
});
