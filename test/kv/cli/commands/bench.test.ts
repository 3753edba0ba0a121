/** The errors of `quorate bench` that need no cluster. */
import { expect, it } from 'vitest';
import { runCli } from '../run-cli.ts';

it.each([
  ['--mix scans=1', 2, '--mix: must be reads=N, writes=N or transfers=N, not "scans=1"'],
  ['--mix reads=0', 2, '--mix: at least one weight must be positive'],
  ['--keys 2', 2, '--keys: must be at least 3'],
  ['--json', 1, 'check --endpoints'],
])('bench %s exits with %i', async (flags, exit, message) => {
  const result = await runCli(['bench', '--endpoints', '127.0.0.1:1', ...flags.split(' ')]);
  expect(result).toMatchObject({ exit, out: '', err: expect.stringContaining(message) });
});
