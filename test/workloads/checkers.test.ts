/** Shows each checker a valid history, and then calls that contradict it. Evidence is given by position in the history. */
import { describe, expect, it } from 'vitest';
import { bankChecker } from '../../src/kv/chaos/workloads/bank.ts';
import { busyKeyChecker } from '../../src/kv/chaos/workloads/busy-key/workload.ts';
import type { Call } from '../../src/kv/chaos/workloads/calls.ts';
import { leasesChecker } from '../../src/kv/chaos/workloads/leases/checker.ts';
import { locksChecker } from '../../src/kv/chaos/workloads/locks/checker.ts';
import { multiKeyChecker } from '../../src/kv/chaos/workloads/multi-key.ts';
import { replay } from './replay.ts';

type Calls = readonly Partial<Call>[];

function testChecker(
  create: Parameters<typeof replay>[0],
  valid: Calls,
  cases: [message: string, Calls, evidence: string][],
) {
  it('accepts a valid history', () => expect(replay(create, valid)).toEqual([]));
  it('reports an error that faults do not explain', () => {
    const rejections = ['no_leader', 'internal'].map((code) => ({ outcome: 'rejected', code, error: 'why' }) as const);
    expect(replay(create, [...rejections, ...valid])).toEqual([['1 failed with internal: why', '1']]);
  });
  it.each(cases)('reports "%s"', (message, calls, evidence) => {
    expect(replay(create, [...valid, ...calls])[0]).toEqual([expect.stringContaining(message), evidence]);
  });
}

describe('bank', () => {
  const list = (result: unknown) => ({ input: { kind: 'list' }, result });
  testChecker(
    bankChecker,
    [{ result: true }, list([-2, 2]), list('short page')],
    [
      ['in a list, the balances -2, 0 add up to -2', [list([-2, 0])], '3'],
      ['inconsistent balances: 1, 0', [{ result: { inconsistent: '1, 0' } }], '3'],
    ],
  );
});

describe('multi-key', () => {
  const x = (version: number) => ({ key: 'x', value: `t${version}`, version });
  const put = (version: number) => ({
    input: { kind: 'transaction', value: `t${version}`, written: ['x'] },
    result: { reads: [], writes: [x(version)] },
  });
  const read = (version: number, input = {}, result = {}) => ({
    input: { kind: 'transaction', ...input },
    result: { reads: [x(version)], writes: [], ...result },
  });
  const inSession = (after: string) => read(1, { kind: 'separate reads', after });
  testChecker(
    multiKeyChecker,
    [put(1), put(2), inSession('t1'), read(2, { expected: null }, { succeeded: false })],
    [
      ['dependency cycle', [read(1)], '4 1'],
      ['a session read after t2', [inSession('t2')], '1 4'],
      ['compared x with t1', [read(2, { expected: 't1' }, { succeeded: true })], '4'],
      ['a list of x,y returned y,x', [read(2, { range: ['x', 'y'] }, { listed: ['y', 'x'] })], '4'],
    ],
  );

  it('checks the history even if the final read fails', () => {
    const calls = [put(1), put(2), read(1), { input: { kind: 'final read' }, outcome: 'unknown' }] as const;
    expect(replay(multiKeyChecker, calls, false)).toHaveLength(1);
  });
});

describe('busy key', () => {
  const counter = { value: 1, revision: 10 };
  const request = (name: string, success: string) => ({
    kind: 'transaction',
    name,
    comparison: null,
    success,
    failure: 'empty',
  });
  const finalRead = (version: number) => ({
    input: { kind: 'final read' },
    result: { counter, receipts: [['a', -1, 10, version]] },
  });
  const valid: Calls = [
    { input: request('p/a', 'increment'), result: { succeeded: true, counter, receipt: { value: -1, revision: 10 } } },
    { input: request('p/b', 'fail'), outcome: 'rejected', code: 'not_a_number' },
    finalRead(1),
  ];
  const staleRead = { input: request('p/c', 'read'), result: { succeeded: true, counter: { value: 0, revision: 0 } } };
  testChecker(busyKeyChecker, valid, [
    ['p/a was applied 2 times', [finalRead(2)], '3 0'],
    ['it was 1 after p/a', [staleRead], '0 3'],
  ]);
});

describe('locks', () => {
  const grant = (token: string, calledMs: number, queuedMs = calledMs + 1) => ({
    input: { kind: 'event', key: 'a', token, calledMs, queuedMs },
  });
  const write = (token: string, result: string | null) => ({
    input: { kind: 'guarded write', key: 'a', token },
    result,
  });
  const inspect = (token: string, result: boolean, next?: string) => ({
    input: { kind: 'inspection', key: 'a', token, next },
    result,
  });
  const stray = (token: string) => ({
    input: { kind: 'stray write', key: 'a', token },
    result: true,
  });
  testChecker(
    locksChecker,
    [grant('9', 0), grant('20', 2), inspect('9', false, '20'), write('20', '0')],
    [
      ['went from 20 to 10', [grant('10', 38)], '1 4'],
      ['was 20 twice', [grant('20', 2)], '4 1'],
      ['granted out of order', [grant('30', 0)], '1 4'],
      ['written with fencing token 9 after 20', [write('9', '20')], '0 1 3 4'],
      ['a second holder got token 20', [inspect('9', true, '20')], '0 1 4'],
      ['broke the lock with token 20', [stray('20')], '1 4'],
      ['a guarded write was rejected', [write('9', null), inspect('9', true)], '0 4 5'],
    ],
  );
});

describe('leases', () => {
  const [a, b, c] = ['p/L/a', 'p/L/b', 'p/L/c'];
  const request = (kind: string, result: unknown, input = {}) => ({ input: { kind, lease: 'L', ...input }, result });
  const list = (keys: string[], revocation?: string) => request('list', { keys, isComplete: true }, { revocation });
  const late = (call: Partial<Call>) => ({ ...call, callMs: 2_000, returnMs: 2_005 });
  const leftovers = (waitedMs: number) => ({ input: { kind: 'leftovers', waitedMs }, result: [a] });
  const valid = [
    { input: { kind: 'grant' }, result: { id: 'L', ttlMs: 1_000 } },
    request('attach', true, { keys: [a, b, c] }),
    request('detach', true, { keys: [c] }),
    request('renew', true),
    list([a, b, c]),
  ];
  testChecker(leasesChecker, valid, [
    ['ended 975 ms early', [list([c])], '3 5'],
    ['vanished in part', [list([a, c])], '1 5'],
    ['which had left it', [late(list([]))], '2 5'],
    ['came back: renew succeeded', [late(request('renew', false)), late(request('renew', true))], '5 6'],
    ['reappeared', [list([c], 'sent'), list([a, b, c], 'sent')], '5 6'],
    ['has keys after its revocation', [request('revoke', true), list([a, b, c], 'confirmed')], '5 6'],
    ['outlived their lease', [leftovers(0), leftovers(31_000)], '3 6'],
  ]);
});
