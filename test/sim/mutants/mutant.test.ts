import { existsSync, readFileSync } from 'node:fs';
import { resolve } from 'node:path';
import { describe, expect, it } from 'vitest';
import { MUTANTS } from './all.ts';
import { isCrash, mutate, mutatedFile, ROOT } from './mutant.ts';

describe('the mutants', () => {
  it('match the source', () => {
    for (const mutant of MUTANTS) expect.soft(() => mutatedFile(mutant), mutant.name).not.toThrow();
  });

  it('name tests that exist', () => {
    // A data-driven test is named after its file in testdata/.
    const exists = (file: string, title: string): boolean =>
      readFileSync(resolve(ROOT, file), 'utf8').includes(title) ||
      existsSync(resolve(ROOT, file, '../testdata', title));
    expect(MUTANTS.filter((mutant) => 'test' in mutant && !exists(...mutant.test))).toEqual([]);
  });
});

describe('mutate', () => {
  it('replaces a literal snippet, ignoring line breaks and indentation', () => {
    expect(mutate('if (a[0] ||\n  b.c()) d();', { find: 'a[0] || b.c()', replace: '$&' })).toBe('if ($&) d();');
  });

  it.each([
    ['b', 0],
    ['a + a', 2],
  ])('rejects "%s", which has %i matches', (source, count) => {
    expect(() => mutate(source, { find: 'a', replace: '' })).toThrow(`expected 1 match, found ${count}: a`);
  });
});

describe('isCrash', () => {
  it.each([
    ['thrown: ReferenceError: vote is not defined', true],
    ['n1: request failed {"error":"log.matches is not a function"}', true],
    ['election safety: s1 term 3 has two leaders: n1 and n2', false],
  ])('%s: %s', (violation, crash) => {
    expect(isCrash(violation)).toBe(crash);
  });
});
