/** Finds the slow tests of the files that a commit has changed. */
import { spawnSync } from 'node:child_process';
import { posix } from 'node:path';
import { MUTANTS } from '../test/sim/mutants/all.ts';
import { readRepositoryFile } from '../test/support/repository.ts';

/** Nearly every path has these folders, so they say nothing about a file's feature. */
const GENERAL_FOLDERS = ['src', 'kv'];

function git(cwd: string, ...args: string[]): string | null {
  const { status, stdout } = spawnSync('git', args, { cwd, encoding: 'utf8', maxBuffer: 2 ** 26 });
  return status === 0 ? stdout.trim() : null;
}

/**
 * Returns the paths that differ between a base and the working tree. By default, the base is where the branch left its
 * upstream, or else the parent of the last commit. Without a parent, as in a shallow clone, nothing has changed.
 * @throws if `since` names no commit
 */
export function changedFiles(since?: string, cwd = '.'): string[] {
  const forkPoint = git(cwd, 'merge-base', 'HEAD', since ?? '@{upstream}');
  if (since !== undefined && forkPoint === null) throw new Error(`--since: ${since} is not a commit of this history`);
  const base = forkPoint === null || forkPoint === git(cwd, 'rev-parse', 'HEAD') ? (since ?? 'HEAD^') : forkPoint;
  return (git(cwd, 'diff', '--name-only', '--no-renames', '-z', base, '--') ?? '').split('\0').filter(Boolean);
}

const stemOf = (path: string): string => posix.basename(path).split('.')[0]!;

const importsOf = (test: string, text: string): string[] =>
  Array.from(text.matchAll(/(?:from |import\()'(\.[^']+)'/g), ([, path]) => posix.join(posix.dirname(test), path!));

/**
 * Returns how closely a test belongs to a changed file, from 0, or infinity if it does not. Following imports further
 * would not help: a test on a cluster loads nearly every module, and a test on processes imports none.
 */
function distance(test: string, imports: readonly string[], changed: string, catchers: readonly string[]): number {
  if (test === changed) return 0;
  if (changed.startsWith('clients/') && test.startsWith('test/e2e/languages/')) return 1;
  const isCode = /^(src|deploy)\//.test(changed);
  if (catchers.includes(test) || (isCode && stemOf(test) === stemOf(changed))) return 1;
  if (imports.includes(changed)) return 2;
  if (!isCode) return Number.POSITIVE_INFINITY;
  // The test is named after one of the file's folders, or lies in a folder of that name. The innermost counts most.
  const folders = changed.split('/').slice(0, -1).reverse();
  const depth = folders.findIndex((name) => !GENERAL_FOLDERS.includes(name) && test.includes(`/${name}`));
  return depth < 0 ? Number.POSITIVE_INFINITY : 3 + depth;
}

/** Returns those of the test files that have slow tests and belong to a changed file, the closest first. */
export function slowTestsOf(changed: readonly string[], testFiles: readonly string[]): string[] {
  const mutants = Map.groupBy(MUTANTS, ({ file }) => file);
  const catchers = changed.map((path) => mutants.get(path)?.flatMap((each) => ('test' in each ? each.test[0] : [])));
  return testFiles
    .flatMap((test) => {
      const text = readRepositoryFile(test);
      if (!test.endsWith('.slow.test.ts') && !text.includes("'slow'")) return [];
      const imports = importsOf(test, text);
      const closest = Math.min(...changed.map((path, i) => distance(test, imports, path, catchers[i] ?? [])));
      return Number.isFinite(closest) ? { test, closest } : [];
    })
    .sort((a, b) => a.closest - b.closest)
    .map(({ test }) => test);
}
