/** Runs scenario.mjs on this system, and with Node.js for Windows under Wine. */
import { spawnSync } from 'node:child_process';
import { closeSync, existsSync, openSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { cleanEnvironment } from '../../kv/cli/run-cli.ts';
import { Child } from '../../support/child.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { DEV_OFFSETS, freePortWith } from '../support/ports.ts';
import { ROOT } from '../support/project.ts';

const SCENARIO = 'test/e2e/platforms/scenario.mjs';
const WINDOWS_NODE = process.env['E2E_WINDOWS_NODE'] ?? join(ROOT, '.tmp/ci-tools/node-windows/node.exe');
const timeout = 1_800_000;

/** Returns the output of a program that must succeed. It goes through a file, because Node.js under Wine cannot open a Unix pipe. */
async function run(env: NodeJS.ProcessEnv, program: string, ...args: string[]): Promise<string> {
  const file = join(temporaryDirectory(), 'output');
  const fd = openSync(file, 'a');
  const exitCode = await new Child(program, args, { cwd: ROOT, env, stdio: ['ignore', fd, fd] }).exited;
  closeSync(fd);
  const output = readFileSync(file, 'utf8');
  expect(exitCode, output).toBe(0);
  return output;
}

it('a cluster starts, reshards, backs up, restarts and stops on this system', { timeout }, async () => {
  const port = await freePortWith(DEV_OFFSETS);
  expect(await run(cleanEnvironment(), process.execPath, SCENARIO, `${port}`)).toContain('passed on');
});

it('a cluster does the same under Wine, and leaves no process', { timeout }, async ({ skip }) => {
  const wineVersion = Number(/\d+/.exec(spawnSync('wine', ['--version'], { encoding: 'utf8' }).stdout ?? '')?.[0]);
  skip(
    !(wineVersion >= 10 && existsSync(WINDOWS_NODE)),
    "needs Wine 10 and Node.js for Windows; run '.ci/install-tools .tmp/ci-tools --wine', and add its bin to PATH",
  );
  const env = cleanEnvironment({
    WINEPREFIX: temporaryDirectory(),
    WINEPATH: `Z:${join(WINDOWS_NODE, '..').replaceAll('/', '\\')}`,
    WINEDEBUG: '-all',
    // Keeps Wine from downloading its .NET and HTML engines, and from adding entries to the desktop's menus.
    WINEDLLOVERRIDES: 'mscoree,mshtml,winemenubuilder.exe=',
    LC_ALL: 'C.UTF-8',
    // CI demands the patched LevelDB, which has no build for Windows.
    QUORATE_LEVELDB: '',
  });
  // Under `npm run`, these hold Unix paths, which npm for Windows would use.
  for (const name of Object.keys(env)) if (/^npm_/i.test(name)) delete env[name];
  onTestFinished(() => void spawnSync('wineserver', ['--kill'], { env }));
  await run(env, 'wine', 'winecfg', '-v', 'win10');
  const port = await freePortWith(DEV_OFFSETS);
  expect(await run(env, 'wine', WINDOWS_NODE, SCENARIO, `${port}`)).toContain('passed on win32');
  // The server of a prefix exits after its last Windows process.
  await run(env, 'timeout', '60', 'wineserver', '--wait');
});
