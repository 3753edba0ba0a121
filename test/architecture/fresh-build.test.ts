import { chmodSync, mkdtempSync, rmSync, utimesSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { newerThanBuild } from './fresh-build.js';

let folder: string;
beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), 'quorate-build-'));
});
afterEach(() => rmSync(folder, { recursive: true }));

function written(name: string, minutesFromNow: number): string {
  const path = join(folder, name);
  const at = new Date(Date.now() + minutesFromNow * 60_000);
  writeFileSync(path, '');
  utimesSync(path, at, at);
  return path;
}

describe('the warning of an old build', () => {
  it('names the sources that were written since', () => {
    written('before.ts', -1);
    written('after.ts', 1);
    expect(newerThanBuild(folder, written('main.js', 0))).toEqual(['after.ts']);
  });

  it('ends with a build that had no need to write the program itself again', () => {
    const program = written('main.js', -2);
    written('other.ts', -1);
    chmodSync(program, 0o755);
    expect(newerThanBuild(folder, program)).toEqual([]);
  });
});
