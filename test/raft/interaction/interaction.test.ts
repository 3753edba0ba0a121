/** Runs the data-driven tests in testdata/. `UPDATE_GOLDEN=1` rewrites their expected output; review the diff. */
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { describe, expect, it } from 'vitest';
import { Interpreter } from './interpreter.ts';

const directory = fileURLToPath(new URL('./testdata', import.meta.url));
const files = readdirSync(directory)
  .filter((name) => name.endsWith('.txt'))
  .sort();

/** The first line of a file is its title. */
const titleOf = (source: string): string => source.slice('# '.length, source.indexOf('\n'));

/** Returns the file with each command's actual output after its `----` line. */
function play(source: string): string {
  const interpreter = new Interpreter();
  const blocks = source.trimEnd().split(/\n\n+/);
  const played = blocks.map((block) => {
    const lines = block.split('\n');
    const firstCommand = lines.findIndex((line) => !line.startsWith('#'));
    if (firstCommand < 0) return block;
    const dashes = lines.indexOf('----');
    const input = lines.slice(0, dashes < 0 ? lines.length : dashes);
    const output = interpreter.run(input.slice(firstCommand).join('\n'));
    return [...input, '----', output].join('\n');
  });
  return `${played.join('\n\n')}\n`;
}

describe('data-driven core tests', () => {
  it('finds the test files, each with a unique title', () => {
    const titles = files.map((name) => titleOf(readFileSync(join(directory, name), 'utf8')));
    expect(files.length).toBeGreaterThanOrEqual(30);
    expect(new Set(titles).size).toBe(files.length);
  });

  for (const name of files) {
    const path = join(directory, name);
    const source = readFileSync(path, 'utf8');
    it(`${name}: ${titleOf(source)}`, () => {
      const played = play(source);
      if (process.env['UPDATE_GOLDEN'] === '1') writeFileSync(path, played);
      else expect(played).toBe(source);
    });
  }
});
