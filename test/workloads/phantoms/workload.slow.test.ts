import { expect, it } from 'vitest';
import type { Call } from '../../../src/kv/chaos/workloads/calls.ts';
import type { Operation, Result } from '../../../src/kv/chaos/workloads/phantoms/history.ts';
import { phantoms, phantomsChecker } from '../../../src/kv/chaos/workloads/phantoms/workload.ts';
import { plainLists } from '../../sim/workload/plain-lists.ts';
import { runContinuously } from '../continuously.ts';

it.each([1, 2, 3])('admits no phantom through a split, a power cut and a merge, seed %i', async (seed) => {
  const calls = await runContinuously({
    seed,
    name: 'phantoms',
    prefix: `phantoms${seed}/`,
    create(env, { http, machines }) {
      const endpoints = [...machines.keys()].map((id) => `http://${id}:80`);
      return phantoms(
        env,
        plainLists(http, () => endpoints),
        `{tag${seed}}`,
      );
    },
    createChecker: phantomsChecker,
  });
  const outcomes = (calls as Call<Result, Operation>[]).flatMap(({ input, result }) =>
    (input!.tests ?? []).map((test) => `${'exists' in test ? 'exists' : 'fingerprint'} ${result?.succeeded}`),
  );
  expect(outcomes).toEqual(
    expect.arrayContaining(['exists true', 'exists false', 'fingerprint true', 'fingerprint false']),
  );
});
