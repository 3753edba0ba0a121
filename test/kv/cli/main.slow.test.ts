/** Behaviour that needs a real process: help, closed or full output streams, and startup failures. */
import { existsSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { expect, test } from 'vitest';
import { until } from '../../../src/kv/chaos/support/until.ts';
import { freePorts } from '../../e2e/support/ports.ts';
import { PROGRAM } from '../../e2e/support/program.ts';
import { Child } from '../../support/child.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { fakeNode, json } from './fake-node.ts';
import { cleanEnvironment, runCli } from './run-cli.ts';

test('prints help, version and completions to stdout', async () => {
  const help = await runCli(['--help']);
  expect(help.exit).toBe(0);
  for (const command of [
    'dev',
    'node',
    'config',
    'put',
    'get',
    'del',
    'list',
    'status',
    'map',
    'locate',
    'reshard',
    'move',
    'nodes',
    'shards',
    'verify',
  ]) {
    expect(help.out).toContain(`quorate ${command}`);
  }
  expect(await runCli(['--version'])).toMatchObject({
    exit: 0,
    out: expect.stringMatching(/^\d+\.\d+\.\d+\n$/),
    err: '',
  });
  const completion = await runCli(['completion']);
  expect([completion.exit, completion.out]).toEqual([0, expect.stringContaining('quorate --get-yargs-completions')]);
  const offered = await runCli(['--get-yargs-completions', 'quorate', 'put', '--']);
  expect([offered.exit, offered.out]).toEqual([0, expect.stringContaining('--ttl')]);
});

test.each(['--help', 'get --help', 'backup create -h'])('wraps the help of %s', async (line) => {
  const { exit, out } = await runCli(line.split(' '));
  expect([exit, out]).toEqual([0, expect.stringContaining('--endpoints')]);
  expect(out.split('\n').filter(({ length }) => length > 100)).toEqual([]);
});

test('get does not load the implementation of fetch', async () => {
  const node = await fakeNode(() => json(404, { code: 'key_not_found', detail: 'no such key' }));
  const report = `process.on('exit', () => console.error(process.moduleLoadList.join()))`;
  const env = { NODE_OPTIONS: `--import data:text/javascript,${encodeURIComponent(report)}` };
  const { err } = await runCli(['get', 'k', '--endpoints', node.url], { env });
  await node.close();
  expect(err).toContain('key not found');
  expect(err).toContain('NativeModule _http_client');
  expect(err).not.toContain('undici');
});

test.skipIf(!existsSync('/dev/full'))('exits with 1 when stdout cannot be written', async () => {
  const child = new Child('sh', ['-c', 'exec "$0" "$@" > /dev/full', process.execPath, PROGRAM, 'config', 'print'], {
    env: cleanEnvironment({ QUORATE_ID: 'n1', QUORATE_DATA_DIR: '/d' }),
  });
  expect(await child.exited).toBe(1);
  expect(child.err).toMatch(/^quorate: cannot write to stdout: ENOSPC[^\n]*\n$/);
});

test.skipIf(!existsSync('/dev/full'))('node serves and stops cleanly with an unwritable log', async () => {
  const [http, peer] = await freePorts(2);
  const directory = temporaryDirectory();
  const listen = ['--listen-http', `127.0.0.1:${http}`, '--listen-peer', `127.0.0.1:${peer}`];
  const bootstrap = ['--bootstrap-nodes', `n1=127.0.0.1:${peer},n2=127.0.0.1:1`];
  const node = [PROGRAM, 'node', '--id', 'n1', '--data-dir', directory, ...listen, ...bootstrap];
  const child = new Child('sh', ['-c', 'exec "$0" "$@" > /dev/full 2>&1', process.execPath, ...node]);
  await until('the node to respond', 30_000, async () => (await fetch(`http://127.0.0.1:${http}/livez`)).ok);
  expect(await child.end()).toBe(0);
});

test.skipIf(!existsSync('/proc/self')).each([
  ['dev', ['--data', '/proc/quorate/x']],
  ['node', ['--id', 'n1', '--data-dir', '/proc/quorate/x', '--bootstrap-nodes', 'n1=h:1,n2=h:2']],
])('%s exits with 1 when the data directory cannot be created', async (command, flags) => {
  const child = new Child(process.execPath, [PROGRAM, command, ...flags]);
  expect(await child.exited).toBe(1);
  expect(child.err).toMatch(/^quorate: cannot create directory \/proc\/quorate: .*\n$/);
});

test('node exits after a startup failure despite an open IPC channel', async () => {
  // A file where the directory should be.
  const settings = ['--id', 'n1', '--data-dir', fileURLToPath(import.meta.url), '--bootstrap-nodes', 'n1=h:1,n2=h:2'];
  const child = new Child(process.execPath, [PROGRAM, 'node', ...settings], {
    env: cleanEnvironment({ QUORATE_DEV_CHILD: '1' }),
    stdio: ['ignore', 'ignore', 'pipe', 'ipc'],
  });
  expect(await child.exited).toBe(1);
  expect(child.err).toMatch(/^quorate: [^\n]+\n$/);
});

test('reshard exits with 1 if stdout closes before the plan starts', async () => {
  const rest = { moves: [], warnings: [], shares: {}, new_shards: [], retired_shards: [] };
  const plan = { id: 'p1', state: 'planned', created: '2026-01-01T00:00:00Z', ...rest };
  const node = await fakeNode(() => json(200, plan));
  const child = new Child(process.execPath, [PROGRAM, 'reshard', '--shards', '4', '--endpoints', node.url]);
  child.process.stdout!.destroy();
  const exit = await child.exited;
  const started = node.requests.some(
    ({ method, body }) => method === 'POST' && JSON.parse(String(body)).dry_run === false,
  );
  await node.close();
  expect(exit).toBe(started ? 0 : 1);
});

test.each([
  ['differences', 1],
  ['clean', 0],
])('verify status keeps its exit code if stdout closes: %s', async (result, code) => {
  const rest = { started: '2026-01-01T00:00:00Z', shards: [], plan: null };
  const node = await fakeNode(() => json(200, { id: 'v1', state: 'done', result, ...rest }));
  const child = new Child(process.execPath, [PROGRAM, 'verify', 'status', 'v1', '--endpoints', node.url]);
  child.process.stdout!.destroy();
  const exit = await child.exited;
  await node.close();
  expect(exit).toBe(code);
});
