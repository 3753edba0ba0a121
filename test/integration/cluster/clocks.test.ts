import fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { ClusterClock } from '../../../src/kv/cluster/cluster-clock.js';
import { ProposalClock } from '../../../src/kv/cluster/proposal-clock.js';
import { encodeCommand } from '../../../src/kv/store/index.js';
import { SIM_EPOCH_MS, SimClock, SimScheduler } from '../../support/clock.js';
import { put, SimCluster } from '../../support/sim-cluster.js';

const HOUR_MS = 3_600_000;

function world(options: { readonly peers: number; readonly wrongByMs?: number }) {
  const scheduler = new SimScheduler();
  const clock = new SimClock(scheduler);
  clock.jumpWall(options.wrongByMs ?? 0);
  const cluster = new ClusterClock(clock, () => options.peers);
  const errorMs = (): number => cluster.nowMs() - (SIM_EPOCH_MS + scheduler.nowMs);
  return { scheduler, clock, cluster, error_ms: errorMs, right_ms: () => SIM_EPOCH_MS + scheduler.nowMs };
}

/** What decision 8 says, word for word. */
function byTheBook(own: number, others: readonly number[]): number {
  const sorted = [own, ...others].sort((a, b) => a - b);
  const median = sorted[(sorted.length - 1) >> 1]!;
  return Math.min(Math.max(own, median - 500), median + 500);
}

describe('the time of the cluster', () => {
  it.each([
    ['an hour ahead', HOUR_MS, 500],
    ['an hour behind', -HOUR_MS, -500],
    ['a little wrong', 200, 200],
  ])('a node whose clock is %s stays within 500 ms of the other two (F13)', (_, wrongByMs, expectedMs) => {
    const { cluster, error_ms: errorMs, right_ms: rightMs } = world({ peers: 2, wrongByMs });
    cluster.addSample('n2', rightMs(), 0);
    cluster.addSample('n3', rightMs(), 0);
    expect(errorMs()).toBe(expectedMs);
  });

  it.each([HOUR_MS, -HOUR_MS])('one wrong clock of three (%i ms) does not move the other two', (wrongByMs) => {
    const { cluster, error_ms: errorMs, right_ms: rightMs } = world({ peers: 2 });
    cluster.addSample('n2', rightMs() + wrongByMs, 0);
    cluster.addSample('n3', rightMs() + 3, 0);
    expect(Math.abs(errorMs())).toBeLessThanOrEqual(3);
  });

  it('is the wall clock kept within 500 ms of the lower median, whatever the nodes say', () => {
    const offset = fc.integer({ min: -2_000, max: 2_000 });
    fc.assert(
      fc.property(offset, fc.array(offset, { maxLength: 6 }), (own, others) => {
        const { cluster, error_ms: errorMs, right_ms: rightMs } = world({ peers: 6, wrongByMs: own });
        others.forEach((other, i) => {
          cluster.addSample(`n${i}`, rightMs() + other, 0);
        });
        expect(errorMs()).toBe(byTheBook(own, others));
      }),
      { seed: 8, numRuns: 500 },
    );
  });

  it('takes an answer for the time in the middle of its round trip, and one that took long for none', async () => {
    const { scheduler, cluster, error_ms: errorMs, right_ms: rightMs } = world({ peers: 2, wrongByMs: -2_000 });
    for (const [node, roundTripMs] of [
      ['n2', 80],
      ['n3', 120],
    ] as const) {
      const readMs = rightMs() + roundTripMs / 2;
      await scheduler.runFor(roundTripMs);
      cluster.addSample(node, readMs, roundTripMs);
    }
    expect([cluster.isSynced, errorMs()]).toEqual([true, -500]);
    for (const node of ['n2', 'n3']) cluster.addSample(node, rightMs() - 5_000, 5_000);
    expect(errorMs()).toBe(-500);
  });

  it('forgets what a node said half a minute ago', async () => {
    const { scheduler, cluster, error_ms: errorMs, right_ms: rightMs } = world({ peers: 2, wrongByMs: HOUR_MS });
    cluster.addSample('n2', rightMs(), 0);
    cluster.addSample('n3', rightMs(), 0);
    expect([cluster.isSynced, errorMs()]).toEqual([true, 500]);
    await scheduler.runFor(30_000);
    expect([cluster.isSynced, errorMs()]).toEqual([false, HOUR_MS]);
  });
});

describe('after a sleep of the machine, in which its monotonic clock stood still', () => {
  const MINUTES_MS = 15 * 60_000;
  const awake = async () => {
    const all = world({ peers: 2 });
    all.cluster.addSample('n2', all.right_ms(), 0);
    all.cluster.addSample('n3', all.right_ms(), 0);
    await all.scheduler.runFor(700);
    return all;
  };

  it('the time is not known until the others have been asked anew', async () => {
    const { scheduler, clock, cluster } = await awake();
    const know = (): boolean[] => [
      cluster.isSynced,
      cluster.isSyncedAmong(['n1', 'n2', 'n3']),
      cluster.hasSample('n2'),
    ];
    expect(know()).toEqual([true, true, true]);
    clock.jumpWall(MINUTES_MS);
    expect(know()).toEqual([false, false, false]);
    await scheduler.runFor(50);
    // Asked before the sleep, and on its way or not looked at for that long.
    cluster.addSample('n2', clock.wallMs() - MINUTES_MS, 60);
    expect(know()).toEqual([false, false, false]);
    cluster.addSample('n2', clock.wallMs(), 20);
    expect(know()).toEqual([true, true, true]);
    expect(Math.abs(cluster.nowMs() - clock.wallMs())).toBeLessThanOrEqual(500);
  });

  it('also where the first thing that happens is the answer to a question of before', async () => {
    const { clock, cluster } = await awake();
    const readMs = clock.wallMs();
    clock.jumpWall(MINUTES_MS);
    cluster.addSample('n2', readMs, 5);
    expect([cluster.hasSample('n2'), cluster.isSynced]).toEqual([false, false]);
  });

  it('the first of many that is asked anew rules alone: all others are behind by the sleep', async () => {
    const { scheduler, clock, cluster, right_ms: rightMs } = world({ peers: 4 });
    for (const node of ['n2', 'n3', 'n4', 'n5']) cluster.addSample(node, rightMs(), 0);
    await scheduler.runFor(700);
    clock.jumpWall(MINUTES_MS);
    cluster.detectJump();
    await scheduler.runFor(50);
    cluster.addSample('n2', clock.wallMs(), 20);
    expect(cluster.isSyncedAmong(['n1', 'n2', 'n3'])).toBe(true);
    expect(Math.abs(cluster.nowMs() - clock.wallMs())).toBeLessThanOrEqual(500);
  });

  it('a wall clock that was only set does not rule meanwhile: what the others said still bounds it', async () => {
    const { clock, cluster, error_ms: errorMs } = await awake();
    clock.jumpWall(HOUR_MS);
    expect([cluster.isSynced, errorMs()]).toEqual([false, 500]);
  });

  it('clocks that drift apart slowly have not parted', async () => {
    const { scheduler, clock, cluster, right_ms: rightMs } = await awake();
    for (let i = 0; i < 20; i++) {
      clock.jumpWall(200);
      await scheduler.runFor(1_000);
      cluster.detectJump();
    }
    expect([cluster.isSynced, rightMs() < clock.wallMs()]).toEqual([true, true]);
  });
});

describe('what waits until the time is known', () => {
  const plain = encodeCommand(put('k', 'v') as never, 0);
  const brief = encodeCommand(put('k', 'v', { ttlMs: 500 }) as never, 0);
  const idempotent = encodeCommand(put('k', 'v', { token: 'once' }) as never, 0);
  const held = (stamps: ProposalClock, appliedMs: number): boolean[] =>
    [plain, brief, idempotent].map((write) => stamps.mustDefer(write, appliedMs));

  it.each([
    ['a minute or less behind', 60_000, [false, true, false]],
    ['further behind', 60_001, [false, true, true]],
    ['ahead', -HOUR_MS, [false, true, false]],
  ])('where stamps are %s: writes without ttl, with one, with an idempotency key', (_, behindMs, expected) => {
    const { cluster, clock, right_ms: rightMs } = world({ peers: 2 });
    const stamps = new ProposalClock(cluster, () => ['n1', 'n2', 'n3']);
    expect(held(stamps, rightMs() - behindMs)).toEqual(expected);
    cluster.addSample('n2', clock.wallMs(), 0);
    expect(held(stamps, rightMs() - behindMs)).toEqual([false, false, false]);
  });

  it('no idempotency key waits at a new shard, nor at a leader that has led for long and now hears nobody', async () => {
    const { scheduler, cluster, clock } = world({ peers: 2 });
    const stamps = new ProposalClock(cluster, () => ['n1', 'n2', 'n3']);
    expect(held(stamps, 0)).toEqual([false, true, false]);
    const appliedMs = stamps.next(0);
    await scheduler.runFor(HOUR_MS);
    expect(held(stamps, appliedMs)).toEqual([false, true, false]);
    clock.jumpWall(HOUR_MS);
    expect(held(stamps, appliedMs)).toEqual([false, true, true]);
  });
});

describe('stamps', () => {
  it('never go back, and never fall below what the shard has applied', () => {
    const step = fc.record({
      wall: fc.integer({ min: -5_000, max: 5_000 }),
      applied: fc.integer({ min: -900, max: 900 }),
    });
    fc.assert(
      fc.property(fc.array(step, { maxLength: 30, size: 'max' }), (steps) => {
        const { clock, cluster, right_ms: rightMs } = world({ peers: 0 });
        const stamps = new ProposalClock(cluster, () => []);
        let last = 0;
        for (const { wall, applied } of steps) {
          clock.jumpWall(wall);
          const appliedMs = rightMs() + applied;
          const stamp = stamps.next(appliedMs);
          expect(stamp).toBeGreaterThanOrEqual(Math.max(last, appliedMs));
          last = stamp;
        }
      }),
      { seed: 8, numRuns: 200 },
    );
  });

  it('of a new leader that has heard nobody go on from the last applied one, whatever its wall clock says', async () => {
    const { scheduler, cluster, right_ms: rightMs } = world({ peers: 2, wrongByMs: HOUR_MS });
    const stamps = new ProposalClock(cluster, () => []);
    const appliedMs = rightMs();
    expect(stamps.next(appliedMs)).toBe(appliedMs);
    for (let i = 0; i < 1_000; i++) {
      await scheduler.runFor(0.7);
      stamps.next(appliedMs);
    }
    expect(Math.abs(stamps.next(appliedMs) - rightMs())).toBeLessThanOrEqual(1);
    cluster.addSample('n2', rightMs(), 0);
    cluster.addSample('n3', rightMs(), 0);
    expect(stamps.next(appliedMs) - rightMs()).toBe(500);
  });

  it('go on at half the pace when most clocks are set back, until the time of the cluster has caught up (F13)', async () => {
    const { scheduler, clock, cluster, right_ms: rightMs } = world({ peers: 2 });
    const say = (wrongByMs: number): void => {
      for (const id of ['n2', 'n3']) cluster.addSample(id, rightMs() + wrongByMs, 0);
    };
    const stamps = new ProposalClock(cluster, () => []);
    say(0);
    const beforeMs = stamps.next(0);
    clock.jumpWall(-HOUR_MS);
    say(-10_000);
    // In steps of less than a millisecond: none may be lost.
    for (let i = 0; i < 10_000; i++) {
      await scheduler.runFor(0.5);
      stamps.next(0);
    }
    expect(stamps.next(0) - beforeMs).toBe(2_500);
    await scheduler.runFor(14_000);
    expect(stamps.next(0) - beforeMs).toBe(9_500);
    await scheduler.runFor(5_000);
    expect(stamps.next(0)).toBe(cluster.nowMs());
  });

  it('of a shard that has none yet are the time of the cluster', () => {
    const { cluster, right_ms: rightMs } = world({ peers: 2 });
    expect(new ProposalClock(cluster, () => []).next(0)).toBe(rightMs());
  });
});

describe('expiry with one wrong clock of three', () => {
  it.each([
    ['ahead', HOUR_MS],
    ['behind', -HOUR_MS],
  ])('an hour %s, also where its node leads: no key goes early, none stays (F13)', async (_, wrongByMs) => {
    const cluster = new SimCluster({ nodes: 3, shards: 3 });
    cluster.machine('n2').wallOffsetMs = wrongByMs;
    for (const id of cluster.machines.keys()) await cluster.start(id);
    await cluster.untilHealthy();
    const led = [1, 2, 3].find((shard) => cluster.leaderOf(shard) === 'n2');
    expect(led).toBeDefined();
    const keys = Array.from({ length: 9 }, (_unused, i) => `k${i}`);
    for (const key of keys) await cluster.put('n1', key, 'v', { ttlMs: 10_000 });
    await cluster.scheduler.runFor(8_500);
    for (const key of keys) expect([key, await cluster.value('n3', key)]).toEqual([key, 'v']);
    await cluster.scheduler.runFor(3_000);
    for (const key of keys) expect([key, await cluster.value('n3', key)]).toEqual([key, null]);
  });

  it('a key in a quiet group is gone from the store within a second of its time', async () => {
    const cluster = await SimCluster.healthy({ nodes: 3, shards: 1 });
    await cluster.execute('n1', put('k', 'v', { ttlMs: 5_000 }));
    await cluster.scheduler.runFor(4_900);
    expect(cluster.shard(1).servedTotals().keys).toBe(1);
    await cluster.scheduler.runFor(1_100);
    for (const node of cluster.nodes) {
      expect((node.host.get(1)!.machine as ReturnType<SimCluster['shard']>).servedTotals().keys).toBe(0);
    }
  });
});

it('a leadership comes back to who should have it, also after all clocks were set back by an hour', async () => {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 3 });
  await cluster.scheduler.runFor(30_000);
  const first = cluster.controller().map()!.shards[0]!.members[0]!.node;
  await cluster.until(() => cluster.leaderOf(1) === first, 'the leader that the map names');
  for (const { clock } of cluster.machines.values()) clock!.jumpWall(-HOUR_MS);
  const other = ['n1', 'n2', 'n3'].find((id) => id !== first)!;
  cluster.machine(first).clock!.run(() => cluster.replica(first, 1).transferLeader(other));
  await cluster.until(() => cluster.leaderOf(1) === other, 'another leader');
  await cluster.until(() => cluster.leaderOf(1) === first, 'the leadership to come back', 180_000);
});
