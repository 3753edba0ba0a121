import { expect, it } from 'vitest';
import { logs, logsChecker } from '../../../src/kv/chaos/workloads/logs/workload.ts';
import { runContinuously } from '../continuously.ts';

it.each([1, 2, 3])('keeps logs without a gap through a split, a power cut and a merge, seed %i', async (seed) => {
  const calls = await runContinuously({
    seed,
    name: 'logs',
    prefix: `logs${seed}/`,
    create: (env) => logs(env, `{tag${seed}}`),
    createChecker: logsChecker,
  });
  const endings = calls.map(({ name, outcome, code }) => `${name}: ${code ?? outcome}`);
  const expected = [
    /plain transaction.*: committed/,
    /range transaction.*: committed/,
    /refused transaction.*: not_a_number/,
    /false condition.*: precondition_failed/,
    /^trim.*: committed/,
  ];
  expect(endings).toEqual(expect.arrayContaining(expected.map((pattern) => expect.stringMatching(pattern))));
});
