/** Cluster time and proposal timestamps. */
import fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { ClusterClock } from '../../../../src/kv/cluster/map/cluster-clock.js';
import { ProposalClock } from '../../../../src/kv/cluster/map/proposal-clock.js';
import { encodeCommand } from '../../../../src/kv/storage/store/index.js';
import { SIM_EPOCH_MS, SimClock, SimScheduler } from '../../../support/clock.js';
import { put } from '../../../support/sim-cluster.js';

const HOUR_MS = 3_600_000;

function setup(options: { readonly peers: number; readonly skewMs?: number }) {
  const scheduler = new SimScheduler();
  const clock = new SimClock(scheduler);
  clock.jumpWall(options.skewMs ?? 0);
  const cluster = new ClusterClock(clock, () => options.peers);
  const errorMs = (): number => cluster.nowMs() - (SIM_EPOCH_MS + scheduler.nowMs);
  return { scheduler, clock, cluster, errorMs, trueMs: () => SIM_EPOCH_MS + scheduler.nowMs };
}

/** Reference implementation of cluster time. */
function referenceTime(own: number, others: readonly number[]): number {
  const sorted = [own, ...others].sort((a, b) => a - b);
  const median = sorted[(sorted.length - 1) >> 1]!;
  return Math.min(Math.max(own, median - 500), median + 500);
}

describe('ClusterClock', () => {
  it.each([
    ['an hour ahead', HOUR_MS, 500],
    ['an hour behind', -HOUR_MS, -500],
    ['slightly ahead', 200, 200],
  ])('keeps a clock that is %s within 500 ms of the others', (_, skewMs, expectedMs) => {
    const { cluster, errorMs, trueMs } = setup({ peers: 2, skewMs });
    cluster.addSample('n2', trueMs(), 0);
    cluster.addSample('n3', trueMs(), 0);
    expect(errorMs()).toBe(expectedMs);
  });

  it.each([HOUR_MS, -HOUR_MS])('ignores one wrong clock of three (%i ms)', (skewMs) => {
    const { cluster, errorMs, trueMs } = setup({ peers: 2 });
    cluster.addSample('n2', trueMs() + skewMs, 0);
    cluster.addSample('n3', trueMs() + 3, 0);
    expect(Math.abs(errorMs())).toBeLessThanOrEqual(3);
  });

  it('clamps the wall clock to 500 ms around the lower median', () => {
    const offset = fc.integer({ min: -2_000, max: 2_000 });
    fc.assert(
      fc.property(offset, fc.array(offset, { maxLength: 6 }), (own, others) => {
        const { cluster, errorMs, trueMs } = setup({ peers: 6, skewMs: own });
        others.forEach((other, i) => {
          cluster.addSample(`n${i}`, trueMs() + other, 0);
        });
        expect(errorMs()).toBe(referenceTime(own, others));
      }),
      { seed: 8, numRuns: 500 },
    );
  });

  it('dates a sample at the midpoint of its round trip and ignores slow ones', async () => {
    const { scheduler, cluster, errorMs, trueMs } = setup({ peers: 2, skewMs: -2_000 });
    for (const [node, roundTripMs] of [
      ['n2', 80],
      ['n3', 120],
    ] as const) {
      const readMs = trueMs() + roundTripMs / 2;
      await scheduler.runFor(roundTripMs);
      cluster.addSample(node, readMs, roundTripMs);
    }
    expect([cluster.isSynced, errorMs()]).toEqual([true, -500]);
    for (const node of ['n2', 'n3']) cluster.addSample(node, trueMs() - 5_000, 5_000);
    expect(errorMs()).toBe(-500);
  });

  it('drops samples after 30 s', async () => {
    const { scheduler, cluster, errorMs, trueMs } = setup({ peers: 2, skewMs: HOUR_MS });
    cluster.addSample('n2', trueMs(), 0);
    cluster.addSample('n3', trueMs(), 0);
    expect([cluster.isSynced, errorMs()]).toEqual([true, 500]);
    await scheduler.runFor(30_000);
    expect([cluster.isSynced, errorMs()]).toEqual([false, HOUR_MS]);
  });
});

describe('ClusterClock after a host suspend', () => {
  const MINUTES_MS = 15 * 60_000;
  const awake = async () => {
    const all = setup({ peers: 2 });
    all.cluster.addSample('n2', all.trueMs(), 0);
    all.cluster.addSample('n3', all.trueMs(), 0);
    await all.scheduler.runFor(700);
    return all;
  };

  it('is not synced until it has new samples', async () => {
    const { scheduler, clock, cluster } = await awake();
    const synced = (): boolean[] => [
      cluster.isSynced,
      cluster.isSyncedAmong(['n1', 'n2', 'n3']),
      cluster.hasSample('n2'),
    ];
    expect(synced()).toEqual([true, true, true]);
    clock.jumpWall(MINUTES_MS);
    expect(synced()).toEqual([false, false, false]);
    await scheduler.runFor(50);
    // The request was sent before the suspend.
    cluster.addSample('n2', clock.wallMs() - MINUTES_MS, 60);
    expect(synced()).toEqual([false, false, false]);
    cluster.addSample('n2', clock.wallMs(), 20);
    expect(synced()).toEqual([true, true, true]);
    expect(Math.abs(cluster.nowMs() - clock.wallMs())).toBeLessThanOrEqual(500);
  });

  it('ignores a pre-suspend sample that arrives first', async () => {
    const { clock, cluster } = await awake();
    const readMs = clock.wallMs();
    clock.jumpWall(MINUTES_MS);
    cluster.addSample('n2', readMs, 5);
    expect([cluster.hasSample('n2'), cluster.isSynced]).toEqual([false, false]);
  });

  it('prefers one new sample to all older ones', async () => {
    const { scheduler, clock, cluster, trueMs } = setup({ peers: 4 });
    for (const node of ['n2', 'n3', 'n4', 'n5']) cluster.addSample(node, trueMs(), 0);
    await scheduler.runFor(700);
    clock.jumpWall(MINUTES_MS);
    cluster.detectJump();
    await scheduler.runFor(50);
    cluster.addSample('n2', clock.wallMs(), 20);
    expect(cluster.isSyncedAmong(['n1', 'n2', 'n3'])).toBe(true);
    expect(Math.abs(cluster.nowMs() - clock.wallMs())).toBeLessThanOrEqual(500);
  });

  it('still clamps a wall clock that was only set ahead', async () => {
    const { clock, cluster, errorMs } = await awake();
    clock.jumpWall(HOUR_MS);
    expect([cluster.isSynced, errorMs()]).toEqual([false, 500]);
  });

  it('does not mistake slow drift for a jump', async () => {
    const { scheduler, clock, cluster, trueMs } = await awake();
    for (let i = 0; i < 20; i++) {
      clock.jumpWall(200);
      await scheduler.runFor(1_000);
      cluster.detectJump();
    }
    expect([cluster.isSynced, trueMs() < clock.wallMs()]).toEqual([true, true]);
  });
});

describe('ProposalClock.mustDefer', () => {
  const plain = encodeCommand(put('k', 'v') as never, 0);
  const withTtl = encodeCommand(put('k', 'v', { ttlMs: 500 }) as never, 0);
  const idempotent = encodeCommand(put('k', 'v', { token: 'once' }) as never, 0);
  const deferred = (proposalClock: ProposalClock, appliedMs: number): boolean[] =>
    [plain, withTtl, idempotent].map((write) => proposalClock.mustDefer(write, appliedMs));

  it.each([
    ['a minute or less behind', 60_000, [false, true, false]],
    ['further behind', 60_001, [false, true, true]],
    ['ahead', -HOUR_MS, [false, true, false]],
  ])('plain, TTL and idempotent writes with timestamps %s', (_, behindMs, expected) => {
    const { cluster, clock, trueMs } = setup({ peers: 2 });
    const proposalClock = new ProposalClock(cluster, () => ['n1', 'n2', 'n3']);
    expect(deferred(proposalClock, trueMs() - behindMs)).toEqual(expected);
    cluster.addSample('n2', clock.wallMs(), 0);
    expect(deferred(proposalClock, trueMs() - behindMs)).toEqual([false, false, false]);
  });

  it('defers an idempotent write only if a large jump is expected', async () => {
    const { scheduler, cluster, clock } = setup({ peers: 2 });
    const proposalClock = new ProposalClock(cluster, () => ['n1', 'n2', 'n3']);
    expect(deferred(proposalClock, 0)).toEqual([false, true, false]);
    const appliedMs = proposalClock.next(0);
    await scheduler.runFor(HOUR_MS);
    expect(deferred(proposalClock, appliedMs)).toEqual([false, true, false]);
    clock.jumpWall(HOUR_MS);
    expect(deferred(proposalClock, appliedMs)).toEqual([false, true, true]);
  });
});

describe('ProposalClock.next', () => {
  it('never decreases or falls below the applied clock', () => {
    const step = fc.record({
      wall: fc.integer({ min: -5_000, max: 5_000 }),
      applied: fc.integer({ min: -900, max: 900 }),
    });
    fc.assert(
      fc.property(fc.array(step, { maxLength: 30, size: 'max' }), (steps) => {
        const { clock, cluster, trueMs } = setup({ peers: 0 });
        const proposalClock = new ProposalClock(cluster, () => []);
        let last = 0;
        for (const { wall, applied } of steps) {
          clock.jumpWall(wall);
          const appliedMs = trueMs() + applied;
          const stamp = proposalClock.next(appliedMs);
          expect(stamp).toBeGreaterThanOrEqual(Math.max(last, appliedMs));
          last = stamp;
        }
      }),
      { seed: 8, numRuns: 200 },
    );
  });

  it('ignores the wall clock until synced', async () => {
    const { scheduler, cluster, trueMs } = setup({ peers: 2, skewMs: HOUR_MS });
    const proposalClock = new ProposalClock(cluster, () => []);
    const appliedMs = trueMs();
    expect(proposalClock.next(appliedMs)).toBe(appliedMs);
    for (let i = 0; i < 1_000; i++) {
      await scheduler.runFor(0.7);
      proposalClock.next(appliedMs);
    }
    expect(Math.abs(proposalClock.next(appliedMs) - trueMs())).toBeLessThanOrEqual(1);
    cluster.addSample('n2', trueMs(), 0);
    cluster.addSample('n3', trueMs(), 0);
    expect(proposalClock.next(appliedMs) - trueMs()).toBe(500);
  });

  it('advances at half speed after most clocks are set back', async () => {
    const { scheduler, clock, cluster, trueMs } = setup({ peers: 2 });
    const addSamples = (skewMs: number): void => {
      for (const id of ['n2', 'n3']) cluster.addSample(id, trueMs() + skewMs, 0);
    };
    const proposalClock = new ProposalClock(cluster, () => []);
    addSamples(0);
    const beforeMs = proposalClock.next(0);
    clock.jumpWall(-HOUR_MS);
    addSamples(-10_000);
    // Sub-millisecond steps must accumulate.
    for (let i = 0; i < 10_000; i++) {
      await scheduler.runFor(0.5);
      proposalClock.next(0);
    }
    expect(proposalClock.next(0) - beforeMs).toBe(2_500);
    await scheduler.runFor(14_000);
    expect(proposalClock.next(0) - beforeMs).toBe(9_500);
    await scheduler.runFor(5_000);
    expect(proposalClock.next(0)).toBe(cluster.nowMs());
  });

  it('starts a new shard at the cluster time', () => {
    const { cluster, trueMs } = setup({ peers: 2 });
    expect(new ProposalClock(cluster, () => []).next(0)).toBe(trueMs());
  });
});
