/** `npm run sim:mutants`: runs each deliberate bug. Exits with 1 unless all are caught, and 2 on a usage error. */
import { jobShare, readFlags, whole } from '../../command-line.ts';
import { MUTANTS } from './all.ts';
import { type Failure, failingUnmutated, findFailure } from './by-simulator.ts';
import { catchByTest } from './by-test.ts';
import type { Mutant } from './mutant.ts';

const flags = readFlags(
  {
    script: 'sim:mutants',
    about: 'Injects one bug at a time and checks that the simulator or a test catches it.',
    names: 'mutant',
    examples: { '': 'run all mutants', 'vote-not-persisted': 'run one mutant' },
  },
  {
    seeds: { ...whole('the most seeds to try for a mutant'), default: '100' },
    jobs: { ...whole('processes'), default: '2' },
    shard: { ...jobShare('run share I of N, as in 2/4'), default: '1/1' },
  },
);

const failures: Failure[] = [];

/** Returns a description of what caught the mutant. Throws with the reason if nothing did. */
async function catchMutant(mutant: Mutant): Promise<string> {
  if ('test' in mutant) return catchByTest(mutant);
  const failure = await findFailure(mutant, flags.seeds);
  failures.push(failure);
  const { job, violation } = failure;
  return `seed ${job.seed} at ${violation.split('\n')[0]}`;
}

const unknown = flags.names.filter((name) => !MUTANTS.some((mutant) => mutant.name === name));
if (unknown.length > 0) {
  console.error(`sim:mutants: unknown mutant: ${unknown.join(', ')}`);
  process.exit(2);
}
const queue = MUTANTS.filter(({ name }) => flags.names.length === 0 || flags.names.includes(name)).filter(
  (_, i) => i % flags.shard.count === flags.shard.index - 1,
);
const total = queue.length;
let caught = 0;

async function drainQueue(): Promise<void> {
  for (let mutant = queue.shift(); mutant !== undefined; mutant = queue.shift()) {
    try {
      console.log(`${mutant.name}: caught by ${await catchMutant(mutant)}`);
      caught++;
    } catch (error) {
      console.log(`${mutant.name}: NOT CAUGHT: ${(error as Error).message}`);
    }
  }
}

await Promise.all(Array.from({ length: flags.jobs }, drainQueue));
for (const { mutant, job, violation } of await failingUnmutated(failures, flags.jobs)) {
  console.log(`${mutant}: NOT CAUGHT: seed ${job.seed} also fails without the mutant at ${violation}`);
  caught--;
}
console.log(`mutants: ${caught} of ${total} caught`);
process.exitCode = caught === total ? 0 : 1;
