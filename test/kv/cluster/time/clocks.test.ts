/** Cluster time and proposal timestamps, on nodes that exchange clock reports directly. */
import { describe, expect, it, vi } from 'vitest';
import { ClusterClock } from '../../../../src/kv/cluster/time/cluster-clock.ts';
import { ProposalClock } from '../../../../src/kv/cluster/time/proposal-clock.ts';
import { encodeCommand } from '../../../../src/kv/storage/store/index.ts';
import { SIM_EPOCH_MS, SimClock, SimScheduler } from '../../../support/clock.ts';
import { put } from '../../../support/sim-cluster.ts';

const HOUR_MS = 3_600_000;

interface Node {
  readonly clock: SimClock;
  readonly time: ClusterClock;
}

class World {
  readonly scheduler = new SimScheduler();
  readonly up = new Map<string, Node>();
  readonly saved = new Map<string, number>();
  appliedMs = 0;
  nodeCount = 3;

  /** Starts n1, n2, … with these errors of their wall clocks. */
  static async of(...errorsMs: number[]): Promise<World> {
    const world = new World();
    world.nodeCount = errorsMs.length;
    for (const [i, errorMs] of errorsMs.entries()) world.start(`n${i + 1}`, errorMs);
    await world.run(2);
    return world;
  }

  get trueMs(): number {
    return SIM_EPOCH_MS + this.scheduler.nowMs;
  }

  start(id: string, errorMs = 0, rate = 1): Node {
    const clock = new SimClock(this.scheduler, { rate });
    clock.jumpWall(errorMs);
    const time = new ClusterClock({
      clock,
      nodeCount: () => this.nodeCount,
      highestMs: () => this.appliedMs,
      savedOffsetMs: this.saved.get(id) ?? 0,
      saveOffset: (offsetMs) => this.saved.set(id, offsetMs).has(id),
    });
    time.start();
    this.up.set(id, { clock, time });
    return { clock, time };
  }

  /** Stops all nodes for a while, after a write. */
  async shutDown(forMs: number): Promise<void> {
    this.appliedMs = this.node('n1').time.nowMs();
    this.up.clear();
    await this.scheduler.runFor(forMs);
  }

  node(id: string): Node {
    return this.up.get(id)!;
  }

  async run(seconds: number): Promise<void> {
    for (let i = 0; i < seconds; i++) {
      await this.scheduler.runFor(1_000);
      for (const [id, { time }] of this.up) {
        time.tick();
        for (const [peer, other] of this.up) if (peer !== id) time.addSample(peer, other.time.report(), 0);
      }
    }
  }

  jumpAll(byMs: number): void {
    for (const { clock } of this.up.values()) clock.jumpWall(byMs);
  }

  /** The distinct errors of the nodes' cluster times, with null for a node that is not synced. */
  errorsMs(read: 'nowMs' | 'unixMs' = 'nowMs'): (number | null)[] {
    return [...new Set([...this.up.values()].map(({ time }) => (time.isSynced ? time[read]() - this.trueMs : null)))];
  }
}

describe.each([HOUR_MS, -HOUR_MS])('with clocks that are off by %i ms', (errorMs) => {
  it('ignores one of them, and reports it', async () => {
    const world = await World.of(errorMs, 0, 0);
    expect([world.errorsMs(), world.errorsMs('unixMs')]).toEqual([[0], [0]]);
    expect([world.node('n1').time.wallErrorMs(), world.node('n2').time.wallErrorMs('n1')]).toEqual([errorMs, errorMs]);
  });

  it('keeps the time when only a wrong and a right one remain', async () => {
    const world = await World.of(errorMs, 0, 0);
    world.up.delete('n3');
    await world.run(100);
    world.start('n1', errorMs);
    await world.run(100);
    expect([world.errorsMs(), world.errorsMs('unixMs')]).toEqual([[0], [0]]);
  });

  it('ignores a brief jump of all of them', async () => {
    const world = await World.of(0, 0, 0);
    world.jumpAll(errorMs);
    await world.run(20);
    expect([world.errorsMs(), world.errorsMs('unixMs')]).toEqual([[0], [0]]);
    expect(world.node('n1').time.wallErrorMs()).toBe(errorMs);
  });

  it('follows a lasting jump only for dates, and returns as soon as it is undone', async () => {
    const world = await World.of(0, 0, 0);
    world.jumpAll(errorMs);
    await world.run(35);
    expect([world.errorsMs(), world.errorsMs('unixMs')]).toEqual([[0], [errorMs]]);
    world.jumpAll(-errorMs);
    await world.run(3);
    expect([world.errorsMs(), world.errorsMs('unixMs')]).toEqual([[0], [0]]);
  });

  it('counts downtime after a jump of all of them', async () => {
    const world = await World.of(0, 0, 0);
    world.jumpAll(errorMs);
    await world.run(3);
    await world.shutDown(600_000);
    for (const id of ['n1', 'n2', 'n3']) world.start(id, errorMs);
    await world.run(2);
    expect(world.errorsMs()).toEqual([0]);
  });

  it('does not count their correction as downtime', async () => {
    const world = await World.of(0, 0, 0);
    world.jumpAll(errorMs);
    await world.run(3);
    await world.shutDown(10_000);
    for (const id of ['n1', 'n2', 'n3']) world.start(id);
    await world.run(2);
    expect(world.errorsMs()).toEqual([errorMs > 0 ? -10_000 : 0]);
  });

  it('takes the earlier of two estimates after a restart, and never makes up for it', async () => {
    const world = await World.of(0, 0, 0);
    await world.shutDown(20_000);
    world.start('n1', errorMs);
    world.start('n2');
    await world.run(2);
    expect(world.errorsMs()).toEqual([null]);
    await world.run(4);
    const expected = [errorMs > 0 ? 0 : -20_000];
    expect(world.errorsMs()).toEqual(expected);
    world.start('n3');
    await world.run(40);
    expect([world.errorsMs(), world.errorsMs('unixMs')]).toEqual([expected, [0]]);
  });

  it('continues the only replica of a group from its last timestamp', async () => {
    const world = await World.of(0, 0, 0);
    await world.shutDown(20_000);
    const { time } = world.start('n1', errorMs);
    expect(time.isSyncedAmong(['n1'])).toBe(false);
    await world.run(3);
    expect(time.isSyncedAmong(['n1'])).toBe(true);
    expect(time.nowMs() - world.appliedMs).toBeLessThanOrEqual(3_000);
    await world.run(1);
    expect(time.wallErrorMs()).toBe(0);
  });
});

it('does not follow a monotonic clock that runs at double speed', async () => {
  const world = await World.of(0, 0, 0);
  world.up.delete('n3');
  world.start('n1', 0, 2);
  await world.run(100);
  expect(world.errorsMs()).toEqual([0]);
});

it.each([[['n2']], [['n2', 'n3']]])(
  'does not adopt the time of a fast clock that ran alone: %j return',
  async (ids) => {
    const world = await World.of(0, 0, 0);
    world.start('n1', 0, 2);
    await world.run(2);
    for (const id of ['n2', 'n3']) world.up.delete(id);
    await world.run(30);
    for (const id of ids) world.start(id);
    for (let second = 0; second < 6; second++) {
      await world.run(1);
      expect(world.errorsMs().filter((errorMs) => errorMs !== null && errorMs > 1_000)).toEqual([]);
    }
    expect(world.errorsMs()).toEqual([0]);
  },
);

it('leaves small differences alone, and saves no offset for them', async () => {
  const world = await World.of(40, 0, -40);
  await world.run(100);
  expect([world.errorsMs(), world.errorsMs('unixMs'), world.saved.size]).toEqual([[40, 0, -40], [40, 0, -40], 0]);
});

describe('over a slow link', () => {
  /** Samples n2 and n3 on n1, and returns the errors of its lower and upper bound. */
  function sample(world: World, inboundMs: number, outboundMs: number): number[] {
    const { time } = world.node('n1');
    const sentMs = world.trueMs - inboundMs;
    for (const peer of ['n2', 'n3'])
      time.addSample(peer, { wallMs: sentMs, clusterMs: sentMs, hasTime: true, floorMs: 0 }, inboundMs + outboundMs);
    expect(time.isSynced).toBe(true);
    return [0, time.marginMs].map((marginMs) => time.earliestMs() + marginMs - world.trueMs);
  }

  it.each([
    [-5_000, 600, 0, [-600, 0]],
    [5_000, 0, 600, [0, 600]],
    [0, 300, 300, [-300, 300]],
    [0, 20, 20, [0, 0]],
  ])('bounds the time with a clock off by %i ms, %i ms in and %i ms out', async (errorMs, inMs, outMs, expected) => {
    const world = await World.of(0, 0, 0);
    const { time } = world.start('n1', errorMs);
    expect(sample(world, inMs, outMs)).toEqual(expected);
    expect(time.unixOffsetMs).toBe(0);
    expect(sample(world, 0, 0)).toEqual([0, 0]);
  });

  it('stays precise after earlier prompt responses, unless the peers have restarted', async () => {
    const world = await World.of(0, 0, 0);
    await world.scheduler.runFor(5_000);
    expect(sample(world, 300, 300)).toEqual([0, 0]);
    for (const peer of ['n2', 'n3']) world.node('n1').time.dropSample(peer);
    expect(sample(world, 300, 300)).toEqual([-300, 300]);
  });
});

it('is not synced once its samples are old, or if their round trip is too long', async () => {
  const world = await World.of(0, 0, 0);
  const report = world.node('n2').time.report();
  for (const id of ['n2', 'n3']) world.up.delete(id);
  await world.run(10);
  world.node('n1').time.addSample('n2', report, 1_001);
  expect(world.errorsMs()).toEqual([null]);
});

it('adopts the time of a peer after a suspend, but not from a response that predates it', async () => {
  const world = await World.of(0, 0, 0);
  const [{ clock, time }, peer] = [world.node('n1'), world.node('n2').time];
  const early = peer.report();
  clock.suspend();
  await world.scheduler.runFor(HOUR_MS);
  clock.resume();
  time.addSample('n2', early, 5);
  expect(time.isSynced).toBe(false);
  time.addSample('n2', peer.report(), 0);
  expect([time.isSynced, time.nowMs()]).toEqual([true, world.trueMs]);
});

describe('ProposalClock', () => {
  const writes = [{}, { ttlMs: 500 }, { idempotencyKey: 'once' }].map((more) =>
    encodeCommand(put('k', 'v', more) as never, 0),
  );
  const members = () => ['n1', 'n2', 'n3'];

  it.each([
    ['a minute or less behind', 60_000, [false, true, false]],
    ['further behind', 60_001, [false, true, true]],
  ])('defers plain, TTL and idempotent writes until synced, with timestamps %s', async (_, behindMs, expected) => {
    const world = new World();
    const clock = new ProposalClock(world.start('n1').time, members);
    const deferred = () => writes.map((write) => clock.mustDefer(write, world.trueMs - behindMs));
    expect(deferred()).toEqual(expected);
    world.start('n2');
    await world.run(1);
    expect(deferred()).toEqual([false, false, false]);
  });

  it('does not admit a write with a TTL at the moment that it chooses a time which its group lacks', async () => {
    const world = new World();
    world.nodeCount = 5;
    const clock = new ProposalClock(world.start('n1').time, members);
    for (const [id, errorMs] of [
      ['n2', -5_000],
      ['n4', 0],
    ] as const) {
      world.node('n1').time.addSample(id, world.start(id, errorMs).time.report(), 0);
    }
    expect(clock.mustDefer(writes[1]!, 1)).toBe(true);
  });

  it('defers an idempotent write after a possible suspend', async () => {
    const world = await World.of(0, 0, 0);
    const clock = new ProposalClock(world.node('n1').time, members);
    const appliedMs = clock.next(0);
    world.jumpAll(HOUR_MS);
    expect(writes.map((write) => clock.mustDefer(write, appliedMs))).toEqual([false, true, true]);
  });

  it("continues from the group's clock until synced, and never falls below it", async () => {
    const world = new World();
    const clock = new ProposalClock(world.start('n1', HOUR_MS).time, members);
    const appliedMs = world.trueMs - 5_000;
    expect(clock.next(appliedMs)).toBe(appliedMs);
    await world.scheduler.runFor(700);
    expect(clock.next(appliedMs)).toBe(appliedMs + 700);
    for (const id of ['n2', 'n3']) world.start(id);
    await world.run(1);
    expect([clock.next(appliedMs), clock.next(world.trueMs + 50)]).toEqual([world.trueMs, world.trueMs + 50]);
  });
});

it('is not synced on its own estimate until a peer with a later time has followed', async () => {
  const world = await World.of(0, 0, 0);
  await world.shutDown(0);
  const { time } = world.start('n1', -1_000);
  const hearOf = (aheadMs: number): boolean => {
    const clusterMs = world.trueMs + aheadMs;
    time.addSample('n2', { wallMs: world.trueMs, clusterMs, hasTime: true, floorMs: 0 }, 1);
    return time.isSynced;
  };
  expect(hearOf(0)).toBe(false);
  await world.run(4);
  expect([hearOf(0), time.hasTime]).toEqual([false, true]);
  expect(hearOf(-1_000)).toBe(true);
});

it('accepts no late write while the copy of a leader with a fast clock is set back', async () => {
  const world = await World.of(0, 0, 0);
  const [sender, leader] = [world.up.get('n1')!, world.up.get('n2')!];
  leader.clock.setRate(1.03);
  for (let round = 0; round < 20; round++) {
    await world.scheduler.runFor(300);
    sender.time.addSample('n2', leader.time.report(), 0);
    const sent = sender.time.deadlines.forPeer('n2', sender.clock.monotonicMs() + 300);
    await world.scheduler.runFor(300);
    for (const id of ['n1', 'n3']) leader.time.addSample(id, world.up.get(id)!.time.report(), 0);
    expect(leader.time.deadlines.fromPeer(sent)).toBeLessThanOrEqual(leader.clock.monotonicMs());
  }
});

it('keeps drifting clocks together in a large cluster, without a median for each sample', {
  tags: 'slow',
}, async () => {
  const world = await World.of(...Array<number>(24).fill(0));
  const drifting = [world.start('n1', 0, 1.0009), world.start('n2', 0, 0.99)];
  await world.run(150);
  for (const { time } of drifting) expect(Math.abs(time.nowMs() - world.trueMs)).toBeLessThanOrEqual(101);
  const sorts = vi.spyOn(Array.prototype, 'toSorted');
  await world.run(1);
  const sortsPerNode = sorts.mock.calls.length / world.up.size;
  sorts.mockRestore();
  expect(sortsPerNode).toBeLessThan(world.up.size);
});
