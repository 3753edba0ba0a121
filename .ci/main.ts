/** The checks of `.ci/run`. The last line is `N passed, N failed`. Exits with 1 on a failure, and 2 on a usage error. */
import { spawnSync } from 'node:child_process';
import { existsSync, readFileSync, rmSync } from 'node:fs';
import { resolve } from 'node:path';
import { SUBCOMMANDS } from '../test/bench/subcommands.ts';
import { jobShare, readFlags, someOf, valued } from '../test/command-line.ts';
import { commitNumber } from '../test/commit.ts';
import { changedFiles, slowTestsOf } from './changed.ts';
import { type Outcome, outcomeOfTests } from './outcome.ts';
import { ENGINE, fixedFiles, ROTATING_SHARES, rotatingFiles, shareOf, testFiles } from './selection.ts';

const GATE_PARTS = ['static', 'fast', 'sim', 'processes'] as const;
/** `slow` is the most likely to fail of the parts beyond the gate, so it runs before the others. */
const ALL_PARTS = [...GATE_PARTS, 'slow', 'model', 'mutants', 'broken-builds', 'bench'] as const;
type Part = (typeof ALL_PARTS)[number];

const TOOLS = resolve('.tmp/ci-tools');
const REPORTS = '.tmp/ci-reports';

/** A large change has more slow tests than fit into the gate's 25 minutes. No further group of them starts after this time. */
const CHANGED_TESTS_UNTIL_MS = 17 * 60_000;
const CHANGED_FILES_PER_STEP = 12;

const flags = readFlags(
  {
    script: '.ci/run',
    about: `Runs the gate (${GATE_PARTS.join(', ')}), or every check.`,
    examples: {
      '--parts processes --shard 3/48': "run the gate's tests with another share of the rotating files",
      '--full --parts slow --shard 1/4': 'run a quarter of the slow tier',
    },
  },
  {
    full: { type: 'boolean', nargs: 0, default: false, describe: 'run everything' },
    parts: valued(`run only these: ${ALL_PARTS.join(',')}`, someOf('', ALL_PARTS).coerce),
    shard: jobShare('run only share I of N of the rotating files, the slow tier and the mutants'),
    since: valued('run the slow tests of what has changed since this commit', String),
    list: { type: 'boolean', default: false, describe: 'print the commands instead of running them' },
  },
);

interface Step {
  readonly name: string;
  readonly command: readonly [string, ...string[]];
  /** Present if the command runs Vitest. Empty for all files. */
  readonly testFiles?: readonly string[];
  readonly env?: NodeJS.ProcessEnv;
  /** Left out if the run has taken longer than this. */
  readonly startsUntilMs?: number;
}

const ENV = {
  ...process.env,
  PATH: `${TOOLS}/bin:${process.env['PATH']}`,
  E2E_PYTHON: `${TOOLS}/python/bin/python`,
  // Go's race detector needs it.
  CGO_ENABLED: '1',
  // Development and test clusters then fail to start instead of falling back to the published build.
  QUORATE_LEVELDB: 'patched',
  ...(flags.full && {
    QUORATE_E2E_ATTACKS: 'all',
    QUORATE_SEED_OFFSET: process.env['QUORATE_SEED_OFFSET'] ?? String(commitNumber()),
  }),
};

const PUBLISHED_LEVELDB = { QUORATE_LEVELDB: 'published' };

/** Returns the steps for the slow tests of what has changed. The first, with the closest tests, always runs. */
function changedSteps(candidates: readonly string[]): Step[] {
  const files = slowTestsOf(changedFiles(flags.since), candidates);
  return Array.from({ length: Math.ceil(files.length / CHANGED_FILES_PER_STEP) }, (_, i) => ({
    name: `slow tests of the change, group ${i + 1}`,
    command: ['npx', 'vitest', 'run'],
    testFiles: files.slice(i * CHANGED_FILES_PER_STEP, (i + 1) * CHANGED_FILES_PER_STEP),
    ...(i > 0 && { startsUntilMs: CHANGED_TESTS_UNTIL_MS }),
  }));
}

function stepsOf(part: Part): Step[] {
  const { full, shard } = flags;
  switch (part) {
    case 'static':
      return [
        { name: 'types', command: ['npm', 'run', 'typecheck'] },
        { name: 'lint', command: ['npm', 'run', 'lint'] },
        { name: 'Python and Go', command: ['.ci/lint-python-and-go'] },
        { name: 'workflows', command: ['sh', '-c', 'actionlint .github/workflows/*.yml'] },
      ];
    case 'fast':
      // As after `npm install` without a compiler. The other parts use the patched LevelDB.
      return [
        { name: part, command: ['npm', 'test', '--'], testFiles: [], env: PUBLISHED_LEVELDB },
        {
          name: 'slow engine tests',
          command: ['npx', 'vitest', 'run', '--tags-filter=slow', '--passWithNoTests'],
          testFiles: ENGINE,
          env: PUBLISHED_LEVELDB,
        },
      ];
    case 'sim':
      return [{ name: part, command: ['npm', 'run', 'sim', '--', '--seeds', full ? '48' : '4'] }];
    case 'processes': {
      const fixed: Step = { name: part, command: ['npx', 'vitest', 'run'], testFiles: fixedFiles(testFiles()) };
      if (full) return [fixed];
      const share = shard ?? { index: (commitNumber() % ROTATING_SHARES) + 1, count: ROTATING_SHARES };
      const rotating = rotatingFiles(testFiles());
      const inShare = shareOf(rotating, share);
      return [
        fixed,
        ...changedSteps(rotating.filter((file) => !inShare.includes(file))),
        { ...fixed, name: `${part} --shard ${share.index}/${share.count}`, testFiles: inShare },
      ];
    }
    case 'slow':
      return [
        { name: part, command: ['npm', 'run', 'test:full', '--'], testFiles: shard ? shareOf(testFiles(), shard) : [] },
      ];
    case 'model':
      return [{ name: part, command: ['npm', 'run', 'model'] }];
    case 'mutants': {
      const share = shard ? ['--', '--shard', `${shard.index}/${shard.count}`] : [];
      return [{ name: part, command: ['npm', 'run', 'sim:mutants', ...share] }];
    }
    case 'broken-builds':
      return [{ name: part, command: ['npm', 'run', 'chaos:broken'] }];
    case 'bench':
      return Object.keys(SUBCOMMANDS).map((name) => ({
        name: `${part} ${name}`,
        command: ['npm', 'run', 'bench', '--', name, '--tiny'],
      }));
  }
}

/** Runs a step with its output on ours. A step that does not run Vitest counts as one check. */
function run({ name, command: [program, ...args], testFiles, env }: Step): Outcome {
  const exitCodeWith = (...more: string[]): number | null => {
    const { status, error } = spawnSync(program, [...args, ...more], { stdio: 'inherit', env: { ...ENV, ...env } });
    if (error !== undefined) console.error(error.message);
    return status;
  };
  if (testFiles === undefined) {
    return exitCodeWith() === 0 ? { passed: 1, failures: [] } : { passed: 0, failures: ['see its output above'] };
  }
  const report = `${REPORTS}/${name.replaceAll(/\W+/g, '-')}.json`;
  rmSync(report, { force: true });
  const exitCode = exitCodeWith('--reporter=default', '--reporter=json', `--outputFile.json=${report}`, ...testFiles);
  return outcomeOfTests(existsSync(report) ? JSON.parse(readFileSync(report, 'utf8')).testResults : [], exitCode);
}

const parts: readonly Part[] = flags.parts ?? (flags.full ? ALL_PARTS : GATE_PARTS);
const wine = parts.includes('slow') ? ['--wine'] : [];
const INSTALL: Step = { name: 'tools', command: ['.ci/install-tools', TOOLS, ...wine] };
/** `npm ci` has compiled it already, but ignores a failure. */
const BUILD_LEVELDB: Step = { name: 'leveldb', command: ['npm', 'run', 'build:leveldb'] };

/** Runs the steps and prints a summary. Continues after a failure, unless it is in the set-up. Returns the exit code. */
function runAll(steps: readonly Step[]): number {
  const durations: string[] = [];
  const failures: string[] = [];
  let passed = 0;
  const leftOut: string[] = [];
  for (const step of steps) {
    if (performance.now() > (step.startsUntilMs ?? Number.POSITIVE_INFINITY)) {
      leftOut.push(...step.testFiles!);
      continue;
    }
    console.log(`\n=== ${step.name}`);
    const startedMs = performance.now();
    const outcome = run(step);
    durations.push(`${((performance.now() - startedMs) / 1000).toFixed(0).padStart(5)} s  ${step.name}`);
    passed += outcome.passed;
    failures.push(...outcome.failures.map((failure) => `FAILED ${step.name}: ${failure}`));
    if ([INSTALL, BUILD_LEVELDB].includes(step) && failures.length > 0) break;
  }
  if (leftOut.length > 0) console.log(`\nNo time was left for: npx vitest run ${leftOut.join(' ')}`);
  const offset = ENV.QUORATE_SEED_OFFSET;
  const replay =
    offset && failures.length > 0 ? [`Replay a test with QUORATE_SEED_OFFSET=${offset} npx vitest run PATH`] : [];
  console.log(
    ['\n=== summary', ...durations, ...failures, ...replay, `${passed} passed, ${failures.length} failed`].join('\n'),
  );
  return failures.length === 0 ? 0 : 1;
}

const needsTools = parts.some((part) => !['fast', 'sim', 'mutants'].includes(part));
const needsLevelDb = parts.some((part) => ['processes', 'slow', 'mutants', 'broken-builds'].includes(part));
const steps = [...(needsTools ? [INSTALL] : []), ...(needsLevelDb ? [BUILD_LEVELDB] : []), ...parts.flatMap(stepsOf)];

if (flags.list) {
  for (const { name, command, testFiles = [] } of steps) {
    console.log([`${name}: ${command.join(' ')}`, ...testFiles].join('\n  '));
  }
} else {
  process.exitCode = runAll(steps);
}
