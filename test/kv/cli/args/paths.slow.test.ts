/** Paths that begin with `~`, where no shell has expanded them. */
import { spawnSync } from 'node:child_process';
import { existsSync, mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, expect, it } from 'vitest';
import { PROGRAM } from '../../../e2e/support/program.ts';
import { temporaryDirectory } from '../../../support/temporary-directory.ts';
import { cleanEnvironment } from '../run-cli.ts';

const [home, cwd] = [temporaryDirectory(afterAll), temporaryDirectory(afterAll)];
const env = cleanEnvironment({ HOME: home, USERPROFILE: home });
const quorate = (...args: string[]) => spawnSync(process.execPath, [PROGRAM, ...args], { cwd, env, encoding: 'utf8' });

it('writes below the home directory', () => {
  expect(quorate('certs', 'create', '--dir=~/certs').status).toBe(0);
  expect([existsSync(join(home, 'certs/ca.crt')), existsSync(join(cwd, '~'))]).toEqual([true, false]);
});

it('does not abandon a data directory that lies below a directory named ~', () => {
  mkdirSync(join(cwd, '~/data'), { recursive: true });
  const { status, stderr } = quorate('config', 'print', '--id=n1', '--join=a:1', '--data-dir=~/data');
  expect([status, stderr]).toEqual([1, expect.stringContaining(`${join('~', 'data')} exists: move it`)]);
  expect(quorate('config', 'print', '--id=n1', '--join=a:1', '--data-dir=./~/data').status).toBe(0);
});
