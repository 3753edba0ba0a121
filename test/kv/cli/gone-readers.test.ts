import { spawn } from 'node:child_process';
import { expect, test } from 'vitest';
import { PROGRAM } from '../../e2e/support/program.js';
import { cleanEnvironment, fakeNode, json } from './run-cli.js';

test('reshard does not end with 0 where nobody reads its plan any more, and it has not been started', async () => {
  const rest = { moves: [], warnings: [], shares: {}, new_shards: [], retired_shards: [] };
  const plan = { id: 'p1', state: 'planned', created: '2026-01-01T00:00:00Z', ...rest };
  const node = await fakeNode(() => json(200, plan));
  const child = spawn(process.execPath, [PROGRAM, 'reshard', '--shards', '4', '--endpoints', node.url], {
    env: cleanEnvironment(),
    stdio: ['ignore', 'pipe', 'ignore'],
  });
  child.stdout.destroy();
  const exit = await new Promise((resolve) => child.once('exit', resolve));
  const started = node.seen.some(({ method, body }) => method === 'POST' && JSON.parse(String(body)).dry_run === false);
  await node.close();
  expect(exit).toBe(started ? 0 : 1);
});

test.each([
  ['differences', 1],
  ['clean', 0],
])('verify status ends as the verification did also where nobody reads on: %s', async (result, code) => {
  const rest = { started: '2026-01-01T00:00:00Z', shards: [], plan: null };
  const node = await fakeNode(() => json(200, { id: 'v1', state: 'done', result, ...rest }));
  const child = spawn(process.execPath, [PROGRAM, 'verify', 'status', 'v1', '--endpoints', node.url], {
    env: cleanEnvironment(),
    stdio: ['ignore', 'pipe', 'ignore'],
  });
  child.stdout.destroy();
  const exit = await new Promise((resolve) => child.once('exit', resolve));
  await node.close();
  expect(exit).toBe(code);
});
