/** Tests when a history without violations is too thin to pass. */
import { expect, it } from 'vitest';
import { judgeHistories } from '../../../src/kv/chaos/report/judge.ts';
import type { Call } from '../../../src/kv/chaos/workloads/calls.ts';

const ACTIVE = { fromMs: 0, toMs: 100_000 };

/** Calls that are spread evenly up to `untilMs`. */
const calls = (count: number, outcome: Call['outcome'], untilMs = ACTIVE.toMs): Call[] =>
  Array.from({ length: count }, (_, i) => ({
    name: '',
    outcome,
    callMs: (i * untilMs) / count,
    returnMs: (i * untilMs) / count,
  }));

function reasonsFor(...histories: Call[][]): string[] {
  const workload = { name: 'w', description: '', start: () => expect.fail() };
  const all = histories.map((each) => ({
    workload,
    history: { prefix: '', limitMs: 1, operations: [], calls: each, isFinished: true },
  }));
  return judgeHistories(all, ACTIVE, expect.fail).checks.map(({ result, reason }) => `${result} ${reason}`.trim());
}

it('passes a run in which faults have made many operations fail', () => {
  expect(reasonsFor([...calls(300, 'committed', 40_000), ...calls(900, 'rejected')])).toEqual(['passed']);
});

it('is inconclusive about a workload that hardly ran', () => {
  expect(reasonsFor(calls(300, 'committed'), calls(9, 'committed'))).toEqual([
    'passed',
    'inconclusive only 9 of its operations succeeded',
  ]);
});

it('is inconclusive if nearly all operations have failed', () => {
  expect(reasonsFor([...calls(50, 'committed'), ...calls(950, 'unknown')])).toEqual([
    "inconclusive only 50 of the run's 1000 operations succeeded",
  ]);
});

it('is inconclusive if the cluster served for only a moment', () => {
  expect(reasonsFor(calls(300, 'committed', 5_000))).toEqual([
    "inconclusive operations succeeded in only 5 of the run's 100 s",
  ]);
});
