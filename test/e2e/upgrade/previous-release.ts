/** Builds an earlier release from the Git history, with the libraries of its own lock file. */
import { execFile, spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, mkdtempSync, renameSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import type { NodeLaunch } from '../support/local-cluster.ts';

export interface Release {
  readonly commit: string;
  readonly level: number;
}

export const RELEASES = {
  '0.6.0': { commit: '32463c99c28c1c08cec73bef591392e77df80c53', level: 4 },
  '0.7.0': { commit: '72e5443a66a34b1562ef1571aa025127dba5ad35', level: 5 },
} satisfies Record<string, Release>;

const ROOT = join(import.meta.dirname, '../../..');
const CACHE = join(ROOT, '.tmp/releases');
const run = promisify(execFile);

export const NEEDS_HISTORY = 'needs the commit of the release; in a shallow clone, run git fetch --unshallow';
export const hasHistory = ({ commit }: Release): boolean =>
  spawnSync('git', ['cat-file', '-e', commit], { cwd: ROOT }).status === 0;

/** Builds the release unless an earlier run has, and returns how to start a node with it. */
export async function buildRelease({ commit }: Release): Promise<NodeLaunch> {
  const directory = join(CACHE, commit);
  if (!existsSync(directory)) {
    mkdirSync(CACHE, { recursive: true });
    // The directory gets its name last, so that an interrupted build is never used.
    const cwd = mkdtempSync(join(CACHE, 'building-'));
    try {
      await run('git', ['archive', '--output', join(cwd, 'source.tar'), commit], { cwd: ROOT });
      await run('tar', ['-xf', 'source.tar'], { cwd });
      await run('npm', ['ci', '--include=dev', '--ignore-scripts', '--prefer-offline'], { cwd });
      // Without a compiler, the build saves the minute for LevelDB. Its nodes then use the published one.
      await run('npm', ['run', 'build'], { cwd, env: { ...process.env, CXX: 'false' } });
      // Biome rejects a second root configuration below the repository's.
      for (const name of ['source.tar', 'biome.json']) rmSync(join(cwd, name));
      renameSync(cwd, directory);
    } finally {
      rmSync(cwd, { recursive: true, force: true });
    }
  }
  // This build has no patched LevelDB to select.
  return { main: join(directory, 'dist/kv/cli/main.js'), environment: { QUORATE_LEVELDB: undefined } };
}
