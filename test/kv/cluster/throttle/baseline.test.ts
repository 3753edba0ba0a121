import { expect, it } from 'vitest';
import { Baseline } from '../../../../src/kv/cluster/throttle/baseline.ts';
import { LatencyHistogram } from '../../../../src/kv/cluster/throttle/latency-histogram.ts';

/** Each phase has a number of ticks, the requests per tick, and their latency in milliseconds. */
function estimateAfter(...phases: [number, number, number][]): number {
  const baseline = new Baseline();
  const ticks = phases.flatMap(([length, ...load]) => Array.from({ length }, () => load));
  for (const [requests, latencyMs] of ticks) {
    const latencies = new LatencyHistogram();
    for (let i = 0; i < requests; i++) latencies.record(latencyMs);
    baseline.add(latencies);
  }
  return baseline.p99Ms!;
}

it('does not take a single stall for the latency at rest', () => {
  expect(estimateAfter([120, 20, 4], [3, 20, 128])).toBe(4);
});

it('forgets the latency of an import within a second', () => {
  expect(estimateAfter([120, 2_000, 400], [3, 20, 4])).toBe(4);
});

it('follows a latency that has risen for two probes', () => {
  expect(estimateAfter([120, 20, 4], [6, 100, 128])).toBe(128);
});
