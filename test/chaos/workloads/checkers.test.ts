/** Shows that the checkers of the harness's own workloads accept valid histories and can fail. */
import { describe, expect, it } from 'vitest';
import { HistoryRecorder } from '../../../src/kv/chaos/checker/history.ts';
import type { Call } from '../../../src/kv/chaos/workloads/calls.ts';
import { checkWorkload } from '../../../src/kv/chaos/workloads/check.ts';
import { DATASET } from '../../../src/kv/chaos/workloads/dataset.ts';
import { LOCKS } from '../../../src/kv/chaos/workloads/locks/workload.ts';
import { PLAIN } from '../../../src/kv/chaos/workloads/plain.ts';
import { RETRIES } from '../../../src/kv/chaos/workloads/retries.ts';
import type { Workload } from '../../../src/kv/chaos/workloads/workload.ts';

/** Returns the first violation of calls that follow each other, with the positions of its evidence. */
function firstViolation(workload: Workload, parts: readonly Partial<Call>[]): string | null {
  const calls = parts.map((part, i): Call => ({ name: `${i}`, callMs: i, returnMs: i, outcome: 'committed', ...part }));
  const [first] = checkWorkload(workload, { prefix: 'p/', limitMs: 1, operations: [], calls, isFinished: true });
  return first === undefined ? null : `${first.message} [${first.evidence.map((each) => (each as Call).name)}]`;
}

describe('retries', () => {
  const [one, other, two] = [
    { value: '1', revision: '5' },
    { value: '1', revision: '6' },
    { value: '2', revision: '9' },
  ];
  const send = (...result: unknown[]) => ({ input: { kind: 'send', request: 7 }, result });
  const read = (...result: unknown[]) => ({ input: { kind: 'read', request: 7 }, result });
  const failed = (outcome: Call['outcome']) => ({ input: send().input, outcome });

  it.each([
    [[send(one, one), read(one, one), send(one, one), read(one, one)], null],
    [[failed('unknown'), read(null, null), send(one, one)], null],
    [[failed('unknown'), read(one, one)], null],
    [[send(one), read(one), send(two)], 'request 7 was applied twice, although it has an idempotency key [0,2]'],
    [[failed('unknown'), read(one, null)], 'request 7 was applied to only some of its keys [0,1]'],
    [[failed('rejected'), read(one)], 'request 7 was rejected, but applied [0,1]'],
    [[send(one), read(null)], 'request 7 was applied, and then lost [0,1]'],
    [[send(one), send(other)], 'request 7 has two different results [0,1]'],
  ])('judges history %#', (calls, violation) => expect(firstViolation(RETRIES, calls)).toBe(violation));
});

describe('plain', () => {
  /** A write of `old` gets 504 at 100 ms and has a timeout of 200 ms. A write of `new` gets revision 5, and a read follows. */
  function check(newAtMs: number, found: { value: string; revision: number }): string[] {
    let nowMs = 0;
    const history = new HistoryRecorder(() => nowMs++);
    history.unknown(history.invoke({ client: 'a', kind: 'put', key: 'k', value: 'old' }), 'status 504');
    nowMs = newAtMs;
    history.ok(history.invoke({ client: 'b', kind: 'put', key: 'k', value: 'new' }), { kind: 'stored', revision: 5 });
    history.ok(history.invoke({ client: 'b', kind: 'get', key: 'k' }), { kind: 'found', ...found });
    const input = { kind: 'event', value: 'old', timeoutMs: 200 };
    const calls = [{ name: '504', callMs: 100, returnMs: 100, outcome: 'committed', input } as const];
    const run = { prefix: '', limitMs: 1, operations: history.operations(), calls, isFinished: true };
    return checkWorkload(PLAIN, run).map(({ message }) => message);
  }

  it('reports a write that overwrites one that was sent after its timeout', () => {
    expect(check(301, { value: 'old', revision: 6 })).toEqual([expect.stringContaining('after its timeout')]);
  });

  it('accepts a write without a result that takes effect within its timeout, or never', () => {
    expect(check(299, { value: 'old', revision: 6 })).toEqual([]);
    expect(check(301, { value: 'new', revision: 5 })).toEqual([]);
  });
});

describe('long turns of locks', () => {
  const on = (client: string, kind: string, result?: string | null) => ({ client, input: { kind, lock: 'l' }, result });
  const held = on('a', 'acquire', '5');

  it.each([
    [[held, on('b', 'acquire', null), on('a', 'confirm', '5'), on('a', 'event'), on('b', 'acquire', '6')], null],
    [[held, on('b', 'acquire', '6')], 'the lock l was granted to b while a held it [0,1]'],
    [[held, on('a', 'confirm', null)], 'a lost the lock l without releasing it [0,1]'],
    [[held, on('a', 'event'), on('b', 'acquire', '5')], 'the fencing token of l went from 5 to 5 [0,2]'],
    [
      [{ ...on('a', 'acquire'), outcome: 'rejected', code: 'lease_not_found', error: 'gone' }],
      '0 failed with lease_not_found: gone [0]',
    ],
  ] as const)('judges history %#', (calls, violation) => expect(firstViolation(LOCKS, calls)).toBe(violation));
});

describe('dataset', () => {
  const load = { input: { kind: 'load' } };
  const write = (value: string | null, outcome: Call['outcome'] = 'committed') => ({
    input: { kind: 'write', index: 3, value },
    outcome,
  });
  const scan = (result: object) => ({ input: { kind: 'scan' }, result });

  it.each([
    [[load, write('v1'), write(null), scan({ 3: null })], null],
    [[load, write('v1', 'unknown'), write('v2'), scan({ 3: 'v1' })], null],
    [[load, scan({ 4: null })], 'p/4 must be as loaded, but is missing [0,1]'],
    [[load, write(null), scan({})], 'p/3 must be missing, but is as loaded [1,2]'],
    [
      [load, write('v1', 'rejected'), { input: { kind: 'read', index: 3 }, result: 'v1' }],
      'p/3 must be as loaded, but is "v1" [0,2]',
    ],
  ])('judges history %#', (calls, violation) => expect(firstViolation(DATASET, calls)).toBe(violation));
});
