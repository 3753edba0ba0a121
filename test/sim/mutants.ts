/**
 * `npm run sim:mutants`: is the simulator any good? Each patch in mutants/ takes one safeguard out of a copy of the product;
 * seeds run on the copy until one finds something. The first line of a patch says what it takes out and within how many
 * seeds it must be found: a mutant that survives its budget is a hole in the simulator.
 *
 * `mutants.json` has the seed that found each the last time. That one runs first: where it still finds something, no other need run.
 */
import { spawnSync } from 'node:child_process';
import { cpSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { readFlags, whole } from '../command-line.js';
import { runJobs } from './pool.js';
import { seedsToTry } from './seeds-to-try.js';

const flags = readFlags(
  {
    script: 'sim:mutants',
    about:
      'Takes one safeguard after the other out of a copy of the product: the simulator has to find each within its budget.',
    names: 'mutant',
    examples: { '': 'all of them', 'vote-not-persisted': 'only this one' },
  },
  {
    seeds: whole('at most so many each, whatever the budgets say'),
    from: { ...whole('the first seed', 0), default: '1' },
    jobs: { ...whole('processes'), default: '2' },
    seconds: { ...whole('simulated seconds of faults for each seed'), default: '60' },
    ledger: { type: 'boolean', default: false, describe: 'enter the seeds that find them into mutants.json' },
  },
);
const root = join(import.meta.dirname, '..', '..');
const patches = join(import.meta.dirname, 'mutants');
const FOUND = join(import.meta.dirname, 'mutants.json');
const COPIED = ['src', 'test', 'package.json', 'tsconfig.json'];

interface Verdict {
  /** null: survived. */
  readonly seed: number | null;
  readonly seeds: number;
  readonly violation: string;
}

/** As in `# F1, 60 seeds: the vote is not persisted`. */
function budgetOf(name: string): number {
  const [head = ''] = readFileSync(join(patches, `${name}.patch`), 'utf8').split('\n');
  const budget = /^# .*\b(\d+) seeds: /.exec(head)?.[1];
  if (budget === undefined) throw new Error(`${name}.patch does not begin with its budget, as in "# F1, 60 seeds: …"`);
  return Number(budget);
}

/** A copy of the repository with the patch in it. */
function mutated(name: string): string {
  const copy = mkdtempSync(join(tmpdir(), `quorate-${name}-`));
  const needed = (path: string): boolean => !path.startsWith(join(root, 'test/mutation'));
  for (const part of COPIED) cpSync(join(root, part), join(copy, part), { recursive: true, filter: needed });
  const applied = spawnSync('patch', ['-p1', '--fuzz=0', '-i', join(patches, `${name}.patch`)], {
    cwd: copy,
    encoding: 'utf8',
  });
  if (applied.status !== 0)
    throw new Error(`${name}.patch does not apply (${applied.error?.message ?? applied.stdout}): renew it`);
  return copy;
}

/** Runs seeds on the copy until one fails. */
async function hunt(copy: string, seeds: number[], workers: number): Promise<Verdict> {
  let verdict: Verdict = { seed: null, seeds: 0, violation: '' };
  const ended = (seed: number, violation: string | null): void => {
    const first = verdict.seed === null && violation !== null ? { seed, violation: violation.split('\n')[0]! } : {};
    verdict = { ...verdict, ...first, seeds: verdict.seeds + 1 };
  };
  await runJobs({
    root: copy,
    workers,
    next: () => {
      const seed = verdict.seed === null ? seeds.shift() : undefined;
      return seed === undefined ? undefined : { seed, seconds: flags.seconds, only: null };
    },
    done: ({ result }) => ended(result.seed, result.violation),
    lost: ({ seed }, why) => ended(seed, why),
  });
  return verdict;
}

async function judge(name: string, jobs: number): Promise<'caught' | 'survived' | 'broken'> {
  let copy: string | null = null;
  try {
    copy = mutated(name);
    const budget = { from: flags.from, seeds: flags.seeds ?? budgetOf(name) };
    const { seed, seeds, violation } = await hunt(copy, seedsToTry(name, budget, found), jobs);
    if (seed === null) {
      console.log(`${name}: SURVIVED ${seeds} seeds`);
      return 'survived';
    }
    console.log(`${name}: seed ${seed} (of ${seeds} run): ${violation}`);
    remember(name, seed);
    return 'caught';
  } catch (error) {
    // The others tell something all the same.
    console.log(`${name}: BROKEN: ${(error as Error).message}`);
    return 'broken';
  } finally {
    if (copy !== null) rmSync(copy, { recursive: true, force: true });
  }
}

/** At once: a run that is ended has not been in vain. */
function remember(name: string, seed: number): void {
  if (!flags.ledger || found[name] === seed) return;
  found[name] = seed;
  const sorted = Object.fromEntries(Object.entries(found).sort(([a], [b]) => (a < b ? -1 : 1)));
  writeFileSync(FOUND, `${JSON.stringify(sorted, null, 2)}\n`);
}

const found = JSON.parse(readFileSync(FOUND, 'utf8')) as Record<string, number>;
const all = readdirSync(patches).map((file) => file.replace(/\.patch$/, ''));
const names = flags.names.length > 0 ? [...flags.names] : all.sort();
const lanes = Math.min(flags.jobs, names.length);
const counts = { caught: 0, survived: 0, broken: 0 };
// One mutant a process: most need a single seed, which another process could not help with.
await Promise.all(
  Array.from({ length: lanes }, async () => {
    for (let name = names.shift(); name !== undefined; name = names.shift())
      counts[await judge(name, Math.floor(flags.jobs / lanes))]++;
  }),
);
const { caught, survived, broken } = counts;
console.log(`mutants: ${caught} caught, ${survived} survived${broken > 0 ? `, ${broken} broken` : ''}`);
process.exitCode = survived + broken === 0 ? 0 : 1;
