/** Finds Python and Go for the tests of the libraries, which are skipped without them. */
import { execFile, spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { ROOT } from '../support/project.ts';

export const run = promisify(execFile);

export const PYTHON = process.env['E2E_PYTHON'] ?? 'python3';
export const NEEDS_PYTHON = 'needs E2E_PYTHON: Python 3.15 with the packages of test/e2e/languages/requirements.txt';
export const NEEDS_GO = 'needs Go 1.27 and a C compiler';

export const ENVIRONMENT = {
  ...process.env,
  NO_PROXY: '127.0.0.1',
  PYTHONDONTWRITEBYTECODE: '1',
  PYTHONUTF8: '1',
  GOFLAGS: '-buildvcs=false',
  GOPROXY: 'off',
  GORACE: 'halt_on_error=1',
};

/** Imports the library from the checkout. */
export const WITH_LIBRARY = { ...ENVIRONMENT, PYTHONPATH: join(ROOT, 'clients/python/src') };

export const pythonHas = (modules: string): boolean =>
  spawnSync(PYTHON, ['-c', `import ${modules}`], { env: WITH_LIBRARY }).status === 0;

export const hasGo = (): boolean =>
  String(spawnSync('go', ['env', 'CGO_ENABLED'], { cwd: join(ROOT, 'clients/go') }).stdout).trim() === '1';

/** Builds the program in `cwd` with the race detector. */
export async function buildGo(cwd: string, program: string): Promise<string> {
  await run('go', ['build', '-race', '-o', program], { cwd, env: ENVIRONMENT });
  return program;
}
