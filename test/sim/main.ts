/** `npm run sim`: runs seeds and reports violations. Exits with 1 if a seed fails, and 2 on a usage error. */
import { readFlags, valued, whole } from '../command-line.ts';
import { commitNumber } from '../commit.ts';
import { FAULTS, type Fault } from './faults/catalog.ts';
import { type Coverage, describeCoverage } from './runner/coverage.ts';
import { runJobs } from './runner/pool.ts';
import { shrink } from './runner/shrink.ts';
import { Simulation, type SimulationResult } from './runner/simulation.ts';
import type { Job } from './runner/worker.ts';
import { SCENARIOS } from './scenarios/all.ts';

const flags = readFlags(
  {
    script: 'sim',
    about: 'Simulates a cluster under faults, one run per seed, and reports the seeds that fail.',
    examples: {
      '--seed 7': 'run one seed and print its trace if it fails',
      '--seeds 1000': 'run 1000 seeds that are derived from the commit',
      '--time 10m': 'run seeds for ten minutes',
      '--seed 7 --shrink': 'find the faults and duration needed to fail',
    },
  },
  {
    seed: whole('run only this seed', 0),
    seeds: whole('number of seeds (default 100)'),
    from: whole('first seed (default: derived from the commit)', 0),
    time: valued('stop starting seeds after this long (s, m, h)', duration),
    jobs: { ...whole('processes'), default: '2' },
    seconds: { ...whole('simulated seconds of faults for each seed'), default: '60' },
    only: valued('disable all faults except these (comma-separated)', faults),
    scenario: { type: 'string', choices: Object.keys(SCENARIOS), describe: 'run this scenario, and no other' },
    trace: { type: 'boolean', default: false, describe: 'with --seed: print the trace even if it passes' },
    shrink: { type: 'boolean', default: false, describe: 'with --seed: minimize the faults and duration' },
    first: { type: 'boolean', default: false, describe: 'stop at the first failing seed' },
  },
);
const { seconds, only, scenario } = flags;

const scenarioFlag = scenario === undefined ? '' : ` --scenario ${scenario}`;
const replayCommand = (seed: number): string =>
  `npm run sim -- --seed ${seed} --seconds ${seconds}${only === undefined ? '' : ` --only ${only.join(',')}`}${scenarioFlag}`;

const runSeed = (seed: number, keepTrace: boolean): Promise<SimulationResult> =>
  new Simulation({ seed, seconds, scenario, keepTrace, ...(only === undefined ? {} : { only }) }).run();

/** Parses a duration such as `10m` into milliseconds. */
function duration(text: string): number {
  const parsed = /^([1-9]\d*)([smh])$/.exec(text);
  if (parsed === null) throw new Error(`${text} is not a whole number with s, m or h, as in 10m`);
  return Number(parsed[1]) * { s: 1_000, m: 60_000, h: 3_600_000 }[parsed[2] as 's' | 'm' | 'h'];
}

function faults(text: string): Fault[] {
  const names = text.split(',') as Fault[];
  const unknown = names.find((name) => !FAULTS.includes(name));
  if (unknown !== undefined) throw new Error(`unknown fault ${JSON.stringify(unknown)}; expected ${FAULTS.join(', ')}`);
  return names;
}

async function runOne(seed: number): Promise<number> {
  const result = await runSeed(seed, true);
  if (flags.trace || result.violation !== null) for (const line of result.trace) console.log(line);
  console.log(
    `seed ${seed}: ${(result.simulatedMs / 1000).toFixed(1)} s simulated in ${result.steps} steps, ` +
      `${result.epochs} epochs, ${describeCoverage([result.coverage])}, faults ${result.faults.join(' ')}`,
  );
  console.log(`operations: ${JSON.stringify(result.operations)}; trace ${result.digest}`);
  if (result.violation === null) return 0;
  console.log(`VIOLATION at ${result.violation}`);
  return 1;
}

async function shrinkOne(seed: number): Promise<number> {
  const { faults } = await runSeed(seed, false);
  const found = await shrink({ faults, seconds }, async (attempt) => {
    const { violation } = await new Simulation({
      seed,
      seconds: attempt.seconds,
      keepTrace: false,
      only: attempt.faults,
      scenario,
    }).run();
    console.log(`${violation === null ? 'passes' : 'fails'}: ${attempt.seconds} s of ${attempt.faults.join(' ')}`);
    return violation;
  });
  if (found === null) {
    console.log(`seed ${seed} does not fail`);
    return 0;
  }
  console.log(`VIOLATION at ${found.violation}`);
  console.log(
    `  npm run sim -- --seed ${seed} --seconds ${found.seconds} --only ${found.faults.join(',')}${scenarioFlag}`,
  );
  return 1;
}

/** Runs seeds in worker processes until the count or the time limit is reached. Returns the exit code. */
async function runMany(): Promise<number> {
  const { from = commitNumber(), time: timeMs = Number.POSITIVE_INFINITY } = flags;
  const count = flags.seeds ?? (flags.time === undefined ? 100 : Number.POSITIVE_INFINITY);
  console.log(`seeds from ${from}; to replay one on this commit: ${replayCommand(from)}`);
  let nextSeed = from;
  const started = performance.now();
  const failed: number[] = [];
  const coverage: Coverage[] = [];
  let done = 0;
  let simulatedMs = 0;
  let cpuMs = 0;
  let operations = 0;
  const fail = ({ seed }: Job, violation: string): void => {
    failed.push(seed);
    console.log(`seed ${seed}: ${violation.split('\n')[0]}\n  ${replayCommand(seed)}`);
  };
  await runJobs({
    workers: flags.jobs,
    next: () => {
      if (flags.first && failed.length > 0) return undefined;
      if (nextSeed >= from + count || performance.now() - started >= timeMs) return undefined;
      return { seed: nextSeed++, seconds, scenario, only: only ?? null };
    },
    done: ({ result, cpuMs: spentMs }, job) => {
      done++;
      cpuMs += spentMs;
      simulatedMs += result.simulatedMs;
      coverage.push(result.coverage);
      operations += result.operations.ok;
      if (result.violation !== null) fail(job, result.violation);
    },
    lost: (job, why) => {
      done++;
      fail(job, why);
    },
  });
  const wallSeconds = (performance.now() - started) / 1000;
  console.log(
    `${done} seeds, ${(simulatedMs / 1000).toFixed(0)} simulated seconds in ${wallSeconds.toFixed(0)} ` +
      `s (${(simulatedMs / cpuMs).toFixed(0)} per second of CPU), ${operations} operations, ` +
      describeCoverage(coverage),
  );
  console.log(`sim: ${done - failed.length} passed, ${failed.length} failed`);
  return failed.length === 0 ? 0 : 1;
}

if (flags.seed !== undefined) {
  process.exitCode = await (flags.shrink ? shrinkOne(flags.seed) : runOne(flags.seed));
} else {
  process.exitCode = await runMany();
}
