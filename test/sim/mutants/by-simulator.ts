/** Searches for a seed with which the simulator catches a mutant. */

import type { Plugin } from 'esbuild';
import { drawFaults } from '../faults/catalog.ts';
import { runJobs } from '../runner/pool.ts';
import type { Job } from '../runner/worker.ts';
import { FIRST_POINTS_SEED } from '../workload/restore-points.ts';
import { isCrash, mutatedFile, type SimulatedMutant } from './mutant.ts';

/** Ends the search for seeds if a mutant names faults that are never drawn together. */
const MAX_SEED = 100_000;

export interface Failure {
  readonly mutant: string;
  readonly job: Job;
  readonly violation: string;
  readonly simulatedMs: number;
}

/** Returns jobs for the lowest seeds that draw all of the mutant's faults. */
function jobsFor({ faults, scenario, seconds = 60, needsPoints }: SimulatedMutant, count: number): Job[] {
  const suits = (seed: number): boolean => (faults ?? []).every((fault) => drawFaults(seed).has(fault));
  const seeds: number[] = [];
  const first = needsPoints ? FIRST_POINTS_SEED : 1;
  for (let seed = first; seeds.length < count && seed < MAX_SEED; seed++) if (suits(seed)) seeds.push(seed);
  return seeds.map((seed) => ({ seed, seconds, only: faults ?? null, scenario }));
}

/** Returns the first failure with the mutant within `maxSeeds` seeds. Throws with the reason if there is none. */
export async function findFailure(mutant: SimulatedMutant, maxSeeds: number): Promise<Failure> {
  const { path, contents } = mutatedFile(mutant);
  const setup: Plugin['setup'] = (build) =>
    build.onLoad({ filter: /\.ts$/ }, (file) => (file.path === path ? { contents, loader: 'ts' } : null));
  const jobs = jobsFor(mutant, maxSeeds);
  let outcome = null as Failure | Error | null;
  const lost = ({ seed }: Job, reason: string): void => {
    outcome = new Error(`seed ${seed} only crashed; check the snippet: ${reason}`);
  };
  await runJobs({
    workers: 1,
    plugins: [{ name: mutant.name, setup }],
    next: () => (outcome === null ? jobs.shift() : undefined),
    done: ({ result: { violation, simulatedMs } }, job) => {
      if (!violation?.includes(mutant.caughtBy ?? '')) return;
      if (isCrash(violation)) lost(job, violation);
      else outcome = { mutant: mutant.name, job, violation, simulatedMs };
    },
    lost,
  });
  if (outcome === null) throw new Error(`survived ${maxSeeds} seeds (${mutant.property})`);
  if (outcome instanceof Error) throw outcome;
  return outcome;
}

/** Runs each distinct job once on the unmodified source. Returns the failures whose job fails there too. */
export async function failingUnmutated(failures: readonly Failure[], workers: number): Promise<Failure[]> {
  const keyOf = (job: Job): string => JSON.stringify({ ...job, stopAtMs: undefined });
  const failuresOf = (job: Job): Failure[] => failures.filter((failure) => keyOf(failure.job) === keyOf(job));
  const jobs = Array.from(new Map(failures.map(({ job }) => [keyOf(job), job])).values(), (job) => {
    const lastMs = Math.max(...failuresOf(job).map(({ simulatedMs }) => simulatedMs));
    // The checks after the fault phase have no fixed time, so a run that needs them must be complete.
    return lastMs < job.seconds * 1000 ? { ...job, stopAtMs: lastMs } : job;
  });
  const failing: Failure[] = [];
  const lost = (job: Job, violation: string | null): void => {
    if (violation !== null) failing.push(...failuresOf(job).map((failure) => ({ ...failure, violation })));
  };
  await runJobs({ workers, next: () => jobs.shift(), done: ({ result }, job) => lost(job, result.violation), lost });
  return failing;
}
