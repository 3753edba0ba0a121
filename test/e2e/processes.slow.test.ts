/** Checks that signals reach the nodes through npm, and that a plain `quorate node` tunes its runtime. */
import { mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';
import { until } from '../../src/kv/chaos/support/until.ts';
import { Child } from '../support/child.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { DEV_OFFSETS, freePorts, freePortWith } from './support/ports.ts';
import { PROGRAM } from './support/program.ts';

let directory: string;
beforeEach(() => {
  directory = temporaryDirectory();
});
afterEach(() => {
  for (const pid of processes()) process.kill(pid, 'SIGKILL');
});

/** The processes whose command line names the test's directory. */
const processes = (): number[] =>
  readdirSync('/proc')
    .map(Number)
    .filter((pid) => {
      try {
        return readFileSync(`/proc/${pid}/cmdline`, 'utf8').includes(directory);
      } catch {
        return false;
      }
    });

it.each(['npm start --', 'npx --no quorate dev'])('stops all nodes on SIGTERM to %s', async (line) => {
  mkdirSync(join(directory, 'node_modules/.bin'), { recursive: true });
  symlinkSync(PROGRAM, join(directory, 'node_modules/.bin/quorate'));
  const [command = '', ...args] = line.split(' ');
  const port = await freePortWith(DEV_OFFSETS);
  const flags = ['--data', join(directory, 'data'), '--port', String(port)];
  const cwd = command === 'npx' ? directory : join(import.meta.dirname, '../..');
  const child = new Child(command, [...args, ...flags], { cwd });
  await child.prints('Ctrl-C');
  expect(processes().length).toBeGreaterThan(3);
  for (const id of ['n1', 'n2', 'n3']) {
    expect(readFileSync(join(directory, 'data', id, 'node.log'), 'utf8')).not.toMatch(/cluster id changed|_broken/);
  }
  child.process.kill('SIGTERM');
  await until('all processes to exit', 20_000, async () => processes().length === 0);
});

it('tunes the runtime of `quorate node` without a second process', async () => {
  // V8 derives this tag from its flags.
  const printTag = "console.error('tag', require('node:v8').cachedDataVersionTag())";
  const probe = join(directory, 'probe.cjs');
  writeFileSync(probe, `${printTag}; process.on('exit', () => ${printTag});`);
  const [http, peer] = (await freePorts(2)).map((port) => `127.0.0.1:${port}`);
  const flags = ['--id=n1', `--data-dir=${directory}/data`, `--listen-http=${http}`, `--listen-peer=${peer}`];
  const args = ['--require', probe, PROGRAM, 'node', ...flags, '--join=127.0.0.1:1'];
  const child = new Child(process.execPath, args, { cwd: directory });
  await child.prints('listening');
  expect(processes()).toEqual([child.process.pid]);
  expect(readdirSync(`/proc/${child.process.pid}/task`).length).toBeGreaterThan(32);
  // The reducer's timing is too irregular to wait for. Its flag takes effect only on the command line.
  const commandLine = readFileSync(`/proc/${child.process.pid}/cmdline`, 'utf8');
  expect(commandLine.includes('--no-memory-reducer')).toBe('execve' in process);
  expect(await child.end()).toBe(0);
  const output = child.out + child.err;
  // Where Node.js has `execve`, the program also restarts with the flags that V8 reads only at startup.
  expect(new Set(output.match(/^tag \d+/gm)).size).toBe('execve' in process ? 3 : 2);
  expect(output).not.toMatch(/unrecognized|illegal|warning:/i);
});
