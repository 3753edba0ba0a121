import { execFileSync, spawnSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { changedFiles, slowTestsOf } from '../../.ci/changed.ts';
import { outcomeOfTests } from '../../.ci/outcome.ts';
import { fixedFiles, fullOnlyFiles, ROTATING_SHARES, rotatingFiles, shareOf, testFiles } from '../../.ci/selection.ts';
import { pathsBelow } from '../support/repository.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

describe("the gate's test files", () => {
  const files = testFiles();

  it('include every file that is not left to the full run, either always or in exactly one share', () => {
    const runs = Array.from({ length: ROTATING_SHARES }, (_, i) => [
      ...fixedFiles(files),
      ...shareOf(rotatingFiles(files), { index: i + 1, count: ROTATING_SHARES }),
    ]);
    const fixed = fixedFiles(files);
    const fullOnly = fullOnlyFiles(files);
    expect(runs.flat().filter((file) => fullOnly.includes(file))).toEqual([]);
    for (const file of files.filter((each) => !fullOnly.includes(each))) {
      expect(runs.filter((run) => run.includes(file)).length, file).toBe(fixed.includes(file) ? ROTATING_SHARES : 1);
    }
  });

  it('cannot lose a main path through a rename', () => {
    expect(() => fixedFiles(files.map((file) => file.replace('smoke', 'basic')))).toThrow('test/e2e/smoke.');
  });
});

describe('the slow tests of a change', () => {
  const testsOf = (...changed: string[]) => slowTestsOf(changed, rotatingFiles(testFiles()));

  it('include the scenarios if a library has changed', () => {
    expect(testsOf('clients/go/lease.go')).toContain('test/e2e/languages/scenarios.slow.test.ts');
  });

  it('begin with a changed test, then those of the changed source, then those of its feature', () => {
    const tests = testsOf('src/kv/data/txn/shared-commit.ts', 'test/e2e/keyv.slow.test.ts');
    expect(tests[0]).toBe('test/e2e/keyv.slow.test.ts');
    expect(tests.slice(1, 12)).toEqual(
      expect.arrayContaining([
        'test/kv/storage/store/txn/shared-commit.test.ts',
        'test/integration/txn/sharing.slow.test.ts',
      ]),
    );
    expect(tests.filter((test) => test.startsWith('test/raft/'))).toEqual([]);
  });

  it('are none for a document', () => {
    expect(testsOf('docs/operators/backup.md')).toEqual([]);
  });

  it('cover the last commit, or all commits that have not been pushed, and the working tree', ({ skip }) => {
    skip(spawnSync('git', ['--version']).status !== 0, 'needs git');
    const cwd = temporaryDirectory();
    const settings = ['-c', 'user.name=t', '-c', 'user.email=t@example.com', '-c', 'commit.gpgsign=false'];
    const git = (...args: string[]) => execFileSync('git', [...settings, ...args], { cwd, stdio: 'pipe' });
    git('init');
    for (const name of ['a', 'b', 'c']) {
      writeFileSync(join(cwd, name), '');
      git('add', name);
      git('commit', '-m', name);
    }
    expect(changedFiles(undefined, cwd)).toEqual(['c']);
    expect(changedFiles('HEAD~2', cwd)).toEqual(['b', 'c']);
    git('branch', 'pushed', 'HEAD~2');
    git('branch', '--set-upstream-to=pushed');
    writeFileSync(join(cwd, 'a'), 'edited');
    expect(changedFiles(undefined, cwd)).toEqual(['a', 'b', 'c']);
    expect(() => changedFiles('missing', cwd)).toThrow('missing is not a commit');
  });
});

// A tier leaves out the tests of the other tier. With CI=true, Vitest then fails the file for their unused snapshots.
it('has no snapshot files', () => {
  expect(pathsBelow('test').filter((path) => path.endsWith('.snap'))).toEqual([]);
});

it.each([
  ['passed', ['passed'], 0, []],
  ['passed', ['passed', 'skipped'], 0, ['file: test (skipped)']],
  ['failed', ['failed'], 1, ['file: test (failed)']],
  ['failed', ['passed'], 1, ['file: failed on import or in a hook']],
  ['passed', ['passed'], 1, ['Vitest exited with 1']],
  ['passed', [], 0, ['no test ran']],
])('reports a %s file with tests %j and exit code %i as %j', (status, tests, exitCode, failures) => {
  const assertionResults = tests.map((status) => ({ fullName: 'test', status }));
  expect(outcomeOfTests([{ name: 'file', status, assertionResults }], exitCode).failures).toEqual(failures);
});

it('reports the error of a failed test in one line', () => {
  const assertionResults = [{ fullName: 'test', status: 'failed', failureMessages: ['Error: late\n    at file:3'] }];
  expect(outcomeOfTests([{ name: 'file', status: 'failed', assertionResults }], 1).failures).toEqual([
    'file: test (failed): Error: late at file:3',
  ]);
});
