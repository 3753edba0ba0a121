/** Checks Raft's safety properties on randomized clusters of bare cores. */
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { type Faults, RandomCluster } from './random-cluster.ts';

const STEPS = 12_000;
const RUNS = { seed: 20240917, numRuns: 60 };

/** Runs one seed; throws at the first violation. */
function run(seed: number, size: number, faults: Faults): RandomCluster {
  const cluster = new RandomCluster(seed, size, faults);
  for (let i = 0; i < STEPS; i++) {
    cluster.step();
    if (i % 50 === 0) cluster.checkLogMatching();
  }
  cluster.recover();
  cluster.checkLogMatching();
  return cluster;
}

const seeds = fc.integer({ min: 1, max: 2 ** 31 - 1 });

describe('Raft safety', () => {
  it('holds under message loss, duplication and reordering', async () => {
    let applied = 0;
    let reads = 0;
    await fc.assert(
      fc.property(seeds, (seed) => {
        const cluster = run(seed, 3, { loss: 0.1, repeat: 0.1, crash: 0, membership: 0 });
        applied += cluster.committed.length;
        reads += cluster.readsServed;
      }),
      RUNS,
    );
    expect(applied).toBeGreaterThan(1_000);
    expect(reads).toBeGreaterThan(100);
  });

  it('holds when five replicas crash and lose unsynced writes', async () => {
    let elections = 0;
    await fc.assert(
      fc.property(seeds, (seed) => {
        elections += run(seed, 5, { loss: 0.05, repeat: 0.05, crash: 0.3, membership: 0 }).leaders.size;
      }),
      RUNS,
    );
    expect(elections).toBeGreaterThan(60);
  });

  it('holds when snapshots race with appends', async () => {
    let snapshots = 0;
    await fc.assert(
      fc.property(seeds, (seed) => {
        snapshots += run(seed, 3, { loss: 0.2, repeat: 0.1, crash: 0.2, membership: 0 }).snapshotsInstalled;
      }),
      RUNS,
    );
    expect(snapshots).toBeGreaterThan(50);
  });

  it('holds across simple and joint membership changes', async () => {
    let changes = 0;
    await fc.assert(
      fc.property(seeds, (seed) => {
        changes += run(seed, 3, { loss: 0.05, repeat: 0.05, crash: 0.1, membership: 0.01 }).confChanges;
      }),
      RUNS,
    );
    expect(changes).toBeGreaterThan(50);
  });

  it('holds when small groups replace members during crashes', async () => {
    let changes = 0;
    const faults = fc.record({
      loss: fc.double({ min: 0, max: 0.3, noNaN: true }),
      repeat: fc.double({ min: 0, max: 0.2, noNaN: true }),
      crash: fc.double({ min: 0, max: 1, noNaN: true }),
      membership: fc.double({ min: 0.002, max: 0.05, noNaN: true }),
    });
    await fc.assert(
      fc.property(seeds, fc.integer({ min: 2, max: 4 }), faults, (seed, size, drawn) => {
        changes += run(seed, size, drawn).confChanges;
      }),
      RUNS,
    );
    expect(changes).toBeGreaterThan(50);
  });
});
