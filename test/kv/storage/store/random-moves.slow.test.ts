/** Runs random writes and concurrent moves on three replicated shards against a client model. */
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { type Counts, RandomShards } from './support/random-shards.ts';

const STEPS = 500;
const STEPS_PER_CHECK = 100;
/** Shrinking a seed does not simplify the run. */
const RUNS = { seed: 20261223, numRuns: 10, endOnFailure: true };

const seeds = fc.integer({ min: 1, max: 2 ** 31 - 1 });

/** Runs one seed; throws at the first violation. */
async function run(seed: number): Promise<Counts> {
  const shards = await RandomShards.create(seed);
  for (let i = 1; i <= STEPS; i++) {
    await shards.step();
    if (i % STEPS_PER_CHECK === 0) await shards.check();
  }
  await shards.calm();
  return shards.counts;
}

describe('three shards that move slots back and forth while clients write', () => {
  it('match the client model, keep replicas equal and leave no data behind', async () => {
    const total: Counts = { given: 0, aborted: 0, expired: 0 };
    await fc.assert(
      fc.property(seeds, async (seed) => {
        const counts = await run(seed);
        for (const what of ['given', 'aborted', 'expired'] as const) total[what] += counts[what];
      }),
      RUNS,
    );
    // The property is vacuous unless all of these occur.
    expect(total.given).toBeGreaterThan(25);
    expect(total.aborted).toBeGreaterThan(10);
    expect(total.expired).toBeGreaterThan(300);
  });
});
