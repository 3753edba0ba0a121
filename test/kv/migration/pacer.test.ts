import { describe, expect, it } from 'vitest';
import { Pacer } from '../../../src/kv/migration/pacer.js';
import { SimClock, SimScheduler } from '../../support/clock.js';

interface Workload {
  readonly maxRate?: number;
  readonly pages: number;
  readonly pageMs: number;
  /** Client requests per page. */
  readonly requests: number;
  readonly utilization?: number;
  readonly timeoutMs?: number;
  readonly fullness?: number;
}

/** The duration of a sequential copy of 1,000-byte pages. */
async function durationMs({
  maxRate,
  pages,
  pageMs,
  requests,
  utilization = 0,
  timeoutMs,
  fullness = 1,
}: Workload): Promise<number> {
  const scheduler = new SimScheduler();
  const clock = new SimClock(scheduler);
  let received = 0;
  const activity = { requests: () => received, busyMs: () => utilization * clock.monotonicMs() };
  const pacer = new Pacer(
    clock,
    activity,
    maxRate ?? null,
    clock.monotonicMs() + (timeoutMs ?? Number.POSITIVE_INFINITY),
  );
  const startedMs = clock.monotonicMs();
  for (let i = 0; i < pages; i++) {
    const pageStartedMs = clock.monotonicMs();
    received += requests;
    await scheduler.runFor(pageMs);
    await scheduler.runFor(pacer.delayAfterPage(1_000, pageStartedMs, fullness));
  }
  return clock.monotonicMs() - startedMs;
}

describe('Pacer', () => {
  it('leaves half of the time to clients and caps the delay after a slow page', async () => {
    expect(await durationMs({ pages: 10, pageMs: 20, requests: 1 })).toBe(400);
    expect(await durationMs({ pages: 1, pageMs: 5_000, requests: 1 })).toBe(5_500);
  });

  it('increases delays with utilization', async () => {
    const workload = { pages: 10, pageMs: 20, requests: 1 };
    expect(await durationMs({ ...workload, utilization: 0.25 })).toBe(400);
    expect(await durationMs({ ...workload, utilization: 0.5 })).toBeCloseTo(1_800);
    expect(await durationMs({ ...workload, utilization: 0.6 })).toBeCloseTo(3_800);
    for (const utilization of [0.7, 1, 1.01]) expect(await durationMs({ ...workload, utilization })).toBeCloseTo(5_200);
    expect(await durationMs({ ...workload, utilization: 1, requests: 0 })).toBe(200);
    // An empty page spends its time queueing, not causing load.
    expect(await durationMs({ ...workload, utilization: 1, fullness: 0 })).toBe(400);
  });

  it('never halves its speed for 5 % more utilization', async () => {
    const at = (twentieths: number) => durationMs({ pages: 10, pageMs: 10, requests: 1, utilization: twentieths / 20 });
    for (let twentieths = 0; twentieths < 20; twentieths++)
      expect(await at(twentieths + 1)).toBeLessThan(2 * (await at(twentieths)));
  });

  it('shortens delays to meet the deadline', async () => {
    const workload = { pageMs: 10, requests: 1, utilization: 1, timeoutMs: 10_000 };
    const few = await durationMs({ ...workload, pages: 32 });
    expect([few > 32 * 60, few < 5_500]).toEqual([true, true]);
    expect(await durationMs({ ...workload, pages: 500 })).toBeLessThan(10_000);
  });

  it('adds no delay without clients', async () => {
    expect(await durationMs({ pages: 10, pageMs: 20, requests: 0 })).toBe(200);
  });

  it('enforces the rate limit', async () => {
    expect(await durationMs({ maxRate: 10_000, pages: 10, pageMs: 1, requests: 0 })).toBeCloseTo(1_000);
    expect(await durationMs({ maxRate: 10_000, pages: 10, pageMs: 1, requests: 1 })).toBeCloseTo(1_000);
    expect(await durationMs({ maxRate: 1_000_000, pages: 10, pageMs: 20, requests: 1 })).toBe(400);
  });

  it('pipelines pages only without clients and without a rate limit', () => {
    const clock = new SimClock(new SimScheduler());
    let received = 0;
    const unlimited = new Pacer(clock, { requests: () => received, busyMs: () => 0 }, null, 1e9);
    const limited = new Pacer(clock, { requests: () => received, busyMs: () => 0 }, 1_000_000, 1e9);
    expect([unlimited.maxInflight, limited.maxInflight]).toEqual([1, 1]);
    for (const pacer of [unlimited, limited]) pacer.delayAfterPage(1, 0, 1);
    expect([unlimited.maxInflight, limited.maxInflight]).toEqual([4, 1]);
    received++;
    unlimited.delayAfterPage(1, 0, 1);
    expect(unlimited.maxInflight).toBe(1);
  });
});
