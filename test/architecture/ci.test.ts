import { describe, expect, it } from 'vitest';
import { outcomeOfTests } from '../../.ci/outcome.ts';
import { fixedFiles, fullOnlyFiles, gateFiles, ROTATING_SHARES, testFiles } from '../../.ci/selection.ts';
import { pathsBelow } from '../support/repository.ts';

describe("the gate's test files", () => {
  const files = testFiles();

  it('include every file that is not left to the full run, either always or in exactly one share', () => {
    const runs = Array.from({ length: ROTATING_SHARES }, (_, i) =>
      gateFiles(files, { index: i + 1, count: ROTATING_SHARES }),
    );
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
