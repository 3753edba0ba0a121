/** Runs `quorate chaos` on each broken build, and fails unless it reports all of them. See docs/design/chaos.md. */
import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { EXIT } from '../../../src/kv/chaos/report/verdict.ts';
import { readFlags, someOf, valued } from '../../command-line.ts';
import { BROKEN_BUILDS, type BrokenBuild } from './builds.ts';
import { installBrokenBuild } from './install.ts';

const NAMES = BROKEN_BUILDS.map(({ name }) => name);
const REPORTS = '.tmp/broken-builds';
/** A run ends at its first violation, so only a miss takes this long. */
const TIME = '3m';

const flags = readFlags(
  {
    script: 'npm run chaos:broken --',
    about: `Checks that quorate chaos reports each deliberately broken build. Needs root, for power cuts. Reports are in ${REPORTS}.`,
    examples: { '--builds unsynced-log --all-faults': 'try one build in a run without options' },
  },
  {
    builds: valued(`only these: ${NAMES.join(',')}`, someOf('', NAMES).coerce),
    'all-faults': {
      type: 'boolean',
      nargs: 0,
      default: false,
      describe: 'run all faults, not only those that a build needs',
    },
  },
);

async function isReported(build: BrokenBuild): Promise<boolean> {
  const directory = mkdtempSync(join(tmpdir(), 'quorate-broken-'));
  try {
    const main = await installBrokenBuild(build, directory);
    // With a generous limit, a slow machine cannot be mistaken for a broken build.
    const selection = flags['all-faults'] ? [] : [`--nemesis=${build.nemeses}`, `--time=${TIME}`, '--limit=60s'];
    const { status } = spawnSync(
      process.execPath,
      [main, 'chaos', ...(build.flags ?? []), ...selection, `--out=${REPORTS}/${build.name}`],
      {
        stdio: 'inherit',
      },
    );
    return (
      status === EXIT.violation ||
      (build.mayNotRecover === true && (status === EXIT.noProgress || status === EXIT.crash))
    );
  } finally {
    rmSync(directory, { recursive: true });
  }
}

const missed: string[] = [];
const selected = BROKEN_BUILDS.filter(({ name }) => flags.builds?.includes(name) ?? true);
for (const build of selected) {
  console.log(`\n=== ${build.name}: ${build.description}`);
  if (!(await isReported(build))) missed.push(build.name);
}
console.log(
  [
    ...missed.map((name) => `MISSED ${name}`),
    `${selected.length - missed.length} of ${selected.length} broken builds reported`,
  ].join('\n'),
);
process.exitCode = missed.length === 0 ? 0 : 1;
