import { expect, it } from 'vitest';
import { Baseline } from '../../../../src/kv/cluster/throttle/baseline.js';
import { LatencyHistogram } from '../../../../src/kv/cluster/throttle/latency-histogram.js';

/** Each phase has a number of ticks, the requests per tick, and their latency in milliseconds. */
function estimateAfter(...phases: [number, number, number][]): number {
  const baseline = new Baseline();
  const ticks = phases.flatMap(([length, ...load]) => Array.from({ length }, () => load));
  for (const [tick, [requests, latencyMs]] of ticks.entries()) {
    const latencies = new LatencyHistogram();
    for (let i = 0; i < requests; i++) latencies.record(latencyMs);
    baseline.add(latencies, 250 * tick);
  }
  return baseline.p99Ms!;
}

it('does not take a disturbance of some seconds for the latency at rest', () => {
  expect(estimateAfter([120, 20, 4], [40, 20, 128])).toBeLessThanOrEqual(24);
  expect(estimateAfter([200, 200, 64], [40, 20, 4], [40, 20, 128])).toBeLessThanOrEqual(24);
});

it('follows a latency that has risen with the load', () => {
  expect(estimateAfter([120, 20, 4], [40, 100, 128])).toBeGreaterThan(100);
});
