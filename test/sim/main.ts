/** `npm run sim`: runs seeds and says which of them found something. Exit code 1 where one did, 2 for wrong usage. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { readFlags, valued, whole } from '../command-line.js';
import { FAULTS, type Fault } from './faults/catalog.js';
import { runJobs } from './runner/pool.js';
import { shrink } from './runner/shrink.js';
import { Simulation, type SimulationResult } from './runner/simulation.js';
import type { Job } from './runner/worker.js';

const flags = readFlags(
  {
    script: 'sim',
    about: 'Simulates the whole system, one run a seed, and says which seeds found something.',
    examples: {
      '--seed 7': 'one seed, with its timeline if it fails',
      '--seeds 1000': 'seeds 1 to 1000, after those that have ever failed',
      '--time 10m': 'seed after seed, for so long',
      '--seed 7 --shrink': 'which of its faults it takes, and for how long',
    },
  },
  {
    seed: whole('only this one', 0),
    seeds: whole('how many (default 100)'),
    from: { ...whole('the first of them', 0), default: '1' },
    time: valued('begin no further seed after so long (s, m, h)', duration),
    jobs: { ...whole('processes'), default: '2' },
    seconds: { ...whole('simulated seconds of faults for each seed'), default: '60' },
    only: valued('only these of the faults that the seed draws', faults),
    trace: { type: 'boolean', default: false, describe: 'with --seed: its timeline also where it is quiet' },
    shrink: { type: 'boolean', default: false, describe: 'with --seed: look for fewer faults, and less time' },
    first: { type: 'boolean', default: false, describe: 'stop at the first seed that finds something' },
    fresh: { type: 'boolean', default: false, describe: 'without the seeds of seeds.txt' },
  },
);
const { seconds, only } = flags;

type Play = Pick<Job, 'seed' | 'seconds'>;

const runSeed = (seed: number, keepTrace: boolean): Promise<SimulationResult> =>
  new Simulation({ seed, seconds, keepTrace, ...(only === undefined ? {} : { only }) }).run();

/** In milliseconds. */
function duration(text: string): number {
  const parsed = /^([1-9]\d*)([smh])$/.exec(text);
  if (parsed === null) throw new Error(`${text} is not a whole number with s, m or h, as in 10m`);
  return Number(parsed[1]) * { s: 1_000, m: 60_000, h: 3_600_000 }[parsed[2] as 's' | 'm' | 'h'];
}

function faults(text: string): Fault[] {
  const names = text.split(',') as Fault[];
  const unknown = names.find((name) => !FAULTS.includes(name));
  if (unknown !== undefined) throw new Error(`there is no ${JSON.stringify(unknown)}; there are ${FAULTS.join(', ')}`);
  return names;
}

/** Seeds that once found something, with a word on what. */
function knownSeeds(): Play[] {
  const text = readFileSync(join(import.meta.dirname, 'seeds.txt'), 'utf8');
  return [...text.matchAll(/^(\d+)(?:\/(\d+)s)? /gm)].map(([, seed, own]) => ({
    seed: Number(seed),
    seconds: Number(own ?? seconds),
  }));
}

async function one(seed: number): Promise<number> {
  const result = await runSeed(seed, true);
  if (flags.trace || result.violation !== null) for (const line of result.trace) console.log(line);
  console.log(
    `seed ${seed}: ${(result.simulatedMs / 1000).toFixed(1)} s simulated in ${result.steps} steps, ${result.epochs} epochs, faults ${result.faults.join(' ')}`,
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
    }).run();
    console.log(`${violation === null ? 'quiet' : 'fails'}: ${attempt.seconds} s of ${attempt.faults.join(' ')}`);
    return violation;
  });
  if (found === null) {
    console.log(`seed ${seed} does not fail`);
    return 0;
  }
  console.log(`VIOLATION at ${found.violation}`);
  console.log(`  npm run sim -- --seed ${seed} --seconds ${found.seconds} --only ${found.faults.join(',')}`);
  return 1;
}

/** `next` gives one seed after the other, and undefined at the end. */
async function many(next: () => Play | undefined): Promise<number> {
  const started = performance.now();
  const failed: number[] = [];
  let done = 0;
  let simulatedMs = 0;
  let cpuMs = 0;
  let operations = 0;
  const fail = ({ seed, seconds }: Play, violation: string): void => {
    failed.push(seed);
    console.log(`seed ${seed}: ${violation.split('\n')[0]}\n  npm run sim -- --seed ${seed} --seconds ${seconds}`);
  };
  await runJobs({
    workers: flags.jobs,
    next: () => {
      const play = flags.first && failed.length > 0 ? undefined : next();
      return play === undefined ? undefined : { ...play, only: only ?? null };
    },
    done: ({ result, cpuMs: spentMs }, job) => {
      done++;
      cpuMs += spentMs;
      simulatedMs += result.simulatedMs;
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
    `${done} seeds, ${(simulatedMs / 1000).toFixed(0)} simulated seconds in ${wallSeconds.toFixed(0)} s (${(simulatedMs / cpuMs).toFixed(0)} per second of CPU), ${operations} operations`,
  );
  console.log(`sim: ${done - failed.length} passed, ${failed.length} failed`);
  return failed.length === 0 ? 0 : 1;
}

if (flags.seed !== undefined) {
  process.exitCode = await (flags.shrink ? shrinkOne(flags.seed) : one(flags.seed));
} else {
  process.exitCode = await many(seedsToPlay(flags.fresh ? [] : knownSeeds()));
}

/** Known ones first, then as many as were asked for, or as there is time for. */
function seedsToPlay(known: Play[]): () => Play | undefined {
  const { from, time: timeMs = Number.POSITIVE_INFINITY } = flags;
  const deadline = performance.now() + timeMs;
  const count = flags.seeds ?? (flags.time === undefined ? 100 : Number.POSITIVE_INFINITY);
  const played = new Set(known.filter((play) => play.seconds === seconds).map(({ seed }) => seed));
  let at = from;
  return () => {
    if (known.length > 0) return known.shift();
    while (played.has(at)) at++;
    return at < from + count && performance.now() < deadline ? { seed: at++, seconds } : undefined;
  };
}
