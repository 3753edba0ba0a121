/** Runs replica hosts under random faults and membership changes. */
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { RandomHosts } from './random-hosts.ts';

const STEPS = 200;
/** Shrinking a seed is meaningless, so stop at the first failure. */
const RUNS = { seed: 20261223, numRuns: 80, endOnFailure: true };
const seeds = fc.integer({ min: 1, max: 2 ** 31 - 1 });

describe('replica hosts under random faults', () => {
  it('stay consistent, recover and clean up removed groups', async () => {
    const sums = new Map<string, number>();
    const run = async (seed: number): Promise<void> => {
      const hosts = new RandomHosts(seed);
      for (let i = 0; i < STEPS; i++) await hosts.step();
      await hosts.recover();
      for (const [what, count] of Object.entries(hosts.counts)) sums.set(what, (sums.get(what) ?? 0) + count);
    };
    await fc.assert(fc.property(seeds, run), RUNS);
    const least = {
      acknowledged: 6_000,
      reads: 500,
      crashes: 600,
      snapshots: 200,
      changes: 140,
      removed: 60,
      fullDisks: 200,
    };
    for (const [what, count] of Object.entries(least)) expect(sums.get(what), what).toBeGreaterThan(count);
  });
});
