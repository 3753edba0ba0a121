import { expect, it } from 'vitest';
import { Baseline } from '../../../../src/kv/cluster/throttle/baseline.js';
import { LatencyHistogram } from '../../../../src/kv/cluster/throttle/latency-histogram.js';

/** Returns the estimate after 30 s with 20 requests of 4 ms per tick, and 10 s with `requests` of 128 ms. */
function estimateAfterSlowdown(requests: number): number {
  const baseline = new Baseline();
  for (let tick = 0; tick < 160; tick++) {
    const latencies = new LatencyHistogram();
    for (let i = 0; i < (tick < 120 ? 20 : requests); i++) latencies.record(tick < 120 ? 4 : 128);
    baseline.add(latencies, 250 * tick);
  }
  return baseline.p99Ms!;
}

it('does not take a disturbance of some seconds for the latency at rest', () => {
  expect(estimateAfterSlowdown(20)).toBeLessThanOrEqual(24);
});

it('follows a latency that has risen with the load', () => {
  expect(estimateAfterSlowdown(100)).toBeGreaterThan(100);
});
