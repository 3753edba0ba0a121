/**
 * `npm run sim:mutants`: tests the simulator by running it on each deliberate bug in table.ts. Exits with 1 unless all
 * are caught, and with 2 on a usage error or an outdated snippet.
 */
import type { Plugin } from 'esbuild';
import { readFlags, valued, whole } from '../../command-line.js';
import { drawFaults } from '../faults/catalog.js';
import { runJobs } from '../runner/pool.js';
import { isCrash, type Mutant, pluginFor } from './mutant.js';
import { MUTANTS } from './table.js';

const flags = readFlags(
  {
    script: 'sim:mutants',
    about: 'Injects one bug at a time and checks that the simulator catches it.',
    names: 'mutant',
    examples: { '': 'run all mutants', 'vote-not-persisted': 'run one mutant' },
  },
  {
    seeds: { ...whole('if the recorded seed passes, try seeds 1 to this'), default: '100' },
    jobs: { ...whole('processes'), default: '2' },
    shard: { ...valued('run part I of N, as in 2/4', parseShard), default: '1/1' },
  },
);

function parseShard(text: string): { index: number; count: number } {
  const [index = 0, count = 0] = /^\d+\/\d+$/.test(text) ? text.split('/').map(Number) : [];
  if (index < 1 || index > count) throw new Error(`${text} is not I/N with I from 1 to N`);
  return { index, count };
}

const SECONDS = 60;

interface Failure {
  readonly seed: number;
  readonly violation: string;
  readonly crashed: boolean;
}

/** Runs the seeds in order and returns the first failure that mentions `text`, or null. */
async function firstFailure(seeds: Iterable<number>, plugins: Plugin[], text = ''): Promise<Failure | null> {
  const jobs = Array.from(seeds, (seed) => ({ seed, seconds: SECONDS, only: null }));
  let failure: Failure | null = null;
  await runJobs({
    workers: 1,
    plugins,
    next: () => (failure === null ? jobs.shift() : undefined),
    done: ({ result: { seed, violation } }) => {
      if (violation?.includes(text))
        failure = { seed, violation: violation.split('\n')[0]!, crashed: isCrash(violation) };
    },
    lost: ({ seed }, violation) => {
      failure = { seed, violation, crashed: true };
    },
  });
  return failure;
}

const baselines = new Map<number, Promise<Failure | null>>();

/** A seed that also fails on the unmodified source proves nothing about a mutant. */
async function passesUnmutated(seed: number): Promise<boolean> {
  if (!baselines.has(seed)) baselines.set(seed, firstFailure([seed], []));
  return (await baselines.get(seed)) === null;
}

/** Returns the failure that catches the mutant. Throws with the reason if there is none. */
async function catchMutant(mutant: Mutant, plugin: Plugin): Promise<Failure> {
  const all = Array.from({ length: flags.seeds }, (_, i) => i + 1);
  const likely = all.filter((seed) => mutant.faults?.every((fault) => drawFaults(seed).has(fault)));
  const seeds = new Set([mutant.seed, ...likely, ...all]);
  const failure = await firstFailure(seeds, [plugin], mutant.caughtBy);
  if (failure === null) throw new Error(`survived ${seeds.size} seeds (${mutant.property})`);
  if (failure.crashed) throw new Error(`seed ${failure.seed} only crashed; check the snippet: ${failure.violation}`);
  if (!(await passesUnmutated(failure.seed))) throw new Error(`seed ${failure.seed} also fails without the mutant`);
  return failure;
}

/** Prepares the named mutants. If any cannot be applied, reports all of those and exits. */
function prepare(names: readonly string[]): { mutant: Mutant; plugin: Plugin }[] {
  const prepared = names.flatMap((name) => {
    const mutant = MUTANTS.find((candidate) => candidate.name === name);
    try {
      if (mutant !== undefined) return [{ mutant, plugin: pluginFor(mutant) }];
      console.error(`${name}: unknown mutant`);
    } catch (error) {
      console.error(`${name}: ${mutant?.file}: ${(error as Error).message}`);
    }
    return [];
  });
  if (prepared.length === names.length) return prepared;
  console.error('sim:mutants: nothing was run; see test/sim/mutants/table.ts');
  return process.exit(2);
}

const selected = flags.names.length > 0 ? flags.names : MUTANTS.map(({ name }) => name);
const queue = prepare(selected.filter((_, i) => i % flags.shard.count === flags.shard.index - 1));
const total = queue.length;
let caught = 0;

async function drainQueue(): Promise<void> {
  for (let next = queue.shift(); next !== undefined; next = queue.shift()) {
    const { mutant, plugin } = next;
    try {
      const { seed, violation } = await catchMutant(mutant, plugin);
      console.log(`${mutant.name}: caught by seed ${seed}${seed === mutant.seed ? '' : ' (new)'} at ${violation}`);
      caught++;
    } catch (error) {
      console.log(`${mutant.name}: NOT CAUGHT: ${(error as Error).message}`);
    }
  }
}

await Promise.all(Array.from({ length: flags.jobs }, drainQueue));
console.log(`mutants: ${caught} of ${total} caught`);
process.exitCode = caught === total ? 0 : 1;
