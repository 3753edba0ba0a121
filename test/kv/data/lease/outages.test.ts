/** The grace period of overdue leases. */
import { expect, it } from 'vitest';
import { Outages } from '../../../../src/kv/data/lease/outages.ts';
import { ALL_SLOTS } from '../../../../src/shardctrl/index.ts';

const DEADLINE_MS = 60_000;
const WORKING = { stalenessMs: () => 100, applied: 1, lastIndex: 1 };

/** Returns how late a lease with a TTL of 5 s ends. A replica of null is one whose process is paused. */
function delayMs(replicaAt: (nowMs: number) => typeof WORKING | null): number {
  const outages = new Outages(500);
  for (let nowMs = 0; ; nowMs += 100) {
    const replica = replicaAt(nowMs);
    if (replica === null) continue;
    outages.observe(nowMs, replica, ALL_SLOTS);
    const overdueMs = nowMs - DEADLINE_MS;
    if (overdueMs >= 0 && outages.mayEnd(nowMs, { slot: 0, ttlMs: 5_000, overdueMs })) return overdueMs;
  }
}

const isDuring = (nowMs: number, fromMs: number, toMs: number): boolean => nowMs > fromMs && nowMs < toMs;

it('adds nothing for an outage before the last renewal', () => {
  expect(delayMs((nowMs) => (isDuring(nowMs, 30_000, 55_000) ? null : WORKING))).toBe(0);
});

it('adds twice the length of a short pause of the process', () => {
  expect(delayMs((nowMs) => (isDuring(nowMs, 57_000, 58_000) ? null : WORKING))).toBe(2_000);
});

it('counts the time in which heartbeats arrive but nothing is applied', () => {
  const stalled = (nowMs: number) => ({
    ...WORKING,
    lastIndex: nowMs > 58_000 ? 2 : 1,
    applied: nowMs < 68_000 ? 1 : 2,
  });
  expect(delayMs(stalled)).toBeCloseTo(10_000 + 3_000, -3);
});

it('ends the lease although the shard is down more often than not', () => {
  expect(delayMs((nowMs) => (nowMs % 3_000 < 2_000 ? null : WORKING))).toBeLessThan(25_000);
});
