/** One node's record of client latency around plans. */
import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { LatencyHistogram } from '../../../../src/kv/cluster/throttle/latency-histogram.ts';
import { PlanLatency, type PlanPeriod, sumLatencies } from '../../../../src/kv/telemetry/monitor/plan-latency.ts';

function nodeStartedAt(startMs: number) {
  let nowMs = startMs;
  const latency = new PlanLatency({ nowMs: () => nowMs, monotonicMs: () => nowMs - startMs });
  return {
    /** Completes a request every 100 ms. */
    serveUntil(endMs: number, latencyMs: number): void {
      for (; nowMs < endMs; nowMs += 100) latency.record(latencyMs);
    },
    report: (plan: PlanPeriod) => sumLatencies([{ node: 'n1', ...latency.of(plan) }], []),
  };
}

const plan = (createdMs: number, endedMs: number | null = null, id = 'p1') => ({ id, createdMs, endedMs });

it('reports a p99 that is never too low and at most 10 % too high', async () => {
  await fc.assert(
    fc.property(fc.array(fc.integer({ min: 1, max: 999 }), { minLength: 1, maxLength: 500, size: 'max' }), (values) => {
      const histogram = new LatencyHistogram();
      for (const value of values) histogram.record(value);
      const exact = values.toSorted((a, b) => a - b)[Math.ceil((99 * values.length) / 100) - 1]!;
      expect(histogram.summary().p99_ms).toBeGreaterThanOrEqual(exact);
      expect(histogram.summary().p99_ms).toBeLessThanOrEqual(1.1 * exact);
    }),
  );
});

it('counts a request that outlasts a short plan, and none that arrive later', () => {
  const node = nodeStartedAt(0);
  node.serveUntil(20_000, 90);
  node.serveUntil(41_000, 2);
  node.serveUntil(41_100, 800);
  node.serveUntil(45_000, 70);
  expect(node.report(plan(40_000, 40_300))).toEqual({
    before: { requests: 100, p99_ms: 2, max_ms: 2 },
    during: { requests: 7, p99_ms: 800, max_ms: 800 },
    missing_nodes: [],
  });
});

it('keeps the figures of a long plan after later traffic, plans and stale requests', { tags: 'slow' }, () => {
  const node = nodeStartedAt(0);
  node.serveUntil(20_000, 2);
  node.report(plan(20_000));
  node.serveUntil(620_000, 8);
  node.serveUntil(621_000, 1);
  const report = node.report(plan(20_000, 620_000));
  expect(report).toMatchObject({ before: { requests: 100, p99_ms: 2 }, during: { requests: 6_003, p99_ms: 8 } });
  node.report(plan(20_000));
  node.report(plan(621_000, null, 'p2'));
  node.serveUntil(900_000, 50);
  for (let i = 0; i < 200; i++) node.report(plan(i, i + 1, `old${i}`));
  expect(node.report(plan(20_000, 620_000))).toEqual(report);
});

it.each([
  ['started during the plan', 30_000, 31_000],
  ['was told late of the start', 0, 100_000],
])('marks its figures as incomplete if it %s', (_, startedMs, toldMs) => {
  const node = nodeStartedAt(startedMs);
  node.serveUntil(toldMs, 5);
  expect(node.report(plan(20_000))).toMatchObject({ during: { p99_ms: 5 }, missing_nodes: ['n1'] });
});

it('reports nothing if it missed the end of the plan for long, or the whole plan', () => {
  const node = nodeStartedAt(0);
  node.report(plan(0));
  node.serveUntil(200_000, 5);
  expect(node.report(plan(0, 1_000))).toBeUndefined();
  expect(node.report(plan(2_000, 3_000, 'p2'))).toBeUndefined();
  expect(nodeStartedAt(4_000).report(plan(2_000, 3_000))).toBeUndefined();
});
