import { describe, expect, it } from 'vitest';
import type { Call } from '../../../src/kv/chaos/workloads/calls.ts';
import type { Operation, Result, Test, Write } from '../../../src/kv/chaos/workloads/phantoms/history.ts';
import { phantomsChecker } from '../../../src/kv/chaos/workloads/phantoms/workload.ts';
import { replay } from '../replay.ts';

const RANGE = ['a', 'b'];
const EMPTY: Test = { keys: RANGE, exists: false };
const UNCHANGED: Test = { unchangedSince: 'list', keys: RANGE, possibleKeys: RANGE };
const THROUGHOUT = { callMs: 0, returnMs: 1_000 };
const UNKNOWN = { outcome: 'unknown', result: undefined } as const;

const op = (id: string, operation: Partial<Operation>, result: Result = {}): Partial<Call> => ({
  name: id,
  input: { kind: 'operation', round: 1, id, ...operation },
  result,
});
const write = (id: string, key: string, action: Write['action'] = 'put') => op(id, { success: [{ key, action }] });
const compare = (id: string, test: Test, succeeded: boolean, key: string) =>
  op(id, { tests: [test], success: [{ key, action: 'put' }] }, { succeeded });
const list = (result: Result) => op('list', { returnsFingerprint: true }, result);

/** Returns the evidence of each violation. */
const check = (...calls: Partial<Call>[]): string[] =>
  replay(phantomsChecker, [...calls, { input: { kind: 'event', round: 1 } }]).map(([, evidence]) => evidence);

describe('the phantom checker', () => {
  it('reports write skew', () => {
    const first = { ...compare('t1', EMPTY, true, 'a'), ...THROUGHOUT };
    expect(check(first, compare('t2', EMPTY, true, 'b'))).toEqual(['t1 t2']);
    expect(check(first, compare('t2', EMPTY, false, 'b'))).toEqual([]);
  });

  it('reports an insert that a transaction has missed, although it follows a later read', () => {
    const calls = [{ ...compare('txn', EMPTY, true, 'y'), ...THROUGHOUT }, write('insert', 'a')];
    expect(check(...calls, op('get', {}, { values: { y: null } }))).toEqual(['txn get insert']);
    expect(check(...calls, op('get', {}, { values: { y: 'txn' } }))).toEqual([]);
  });

  it('requires a fingerprint to hold exactly if its range is unchanged', () => {
    const before = [write('w1', 'a'), list({ counted: { keys: RANGE, count: 1 } })];
    expect(check(...before, write('w2', 'a'), compare('txn', UNCHANGED, true, 'y'))).toHaveLength(1);
    expect(check(...before, write('w2', 'y'), compare('txn', UNCHANGED, false, 'y'))).toHaveLength(1);
    expect(
      check(...before, write('w2', 'b'), write('w3', 'b', 'delete'), compare('txn', UNCHANGED, true, 'y')),
    ).toEqual([]);
  });

  it.each([true, false])('accepts %s after a change beyond the last key of a short page', (succeeded) => {
    const calls = [write('w1', 'a'), list({ values: { a: true } }), write('w2', 'b')];
    expect(check(...calls, compare('txn', { ...UNCHANGED, keys: ['a'] }, succeeded, 'y'))).toEqual([]);
  });

  it('lets a write with an unknown outcome take effect late, but not a rejected one', () => {
    const later = [compare('t1', EMPTY, true, 'y'), compare('t2', EMPTY, false, 'y')];
    expect(check({ ...write('w', 'a'), ...UNKNOWN }, ...later)).toEqual([]);
    expect(check({ ...write('w', 'a'), ...UNKNOWN, outcome: 'rejected', code: 'no_leader' }, ...later)).toHaveLength(1);
  });

  it('lets a key with a TTL vanish, but not return', () => {
    const calls = [write('w', 'a', 'put with ttl'), compare('t1', EMPTY, true, 'y')];
    expect(check(...calls)).toEqual([]);
    expect(check(...calls, compare('t2', EMPTY, false, 'y'))).toHaveLength(1);
  });

  it('accepts upgrade_required, and no other error that faults do not explain', () => {
    const rejected = (code: string) => ({
      ...compare('txn', EMPTY, true, 'y'),
      ...UNKNOWN,
      outcome: 'rejected' as const,
      code,
    });
    expect(check(rejected('upgrade_required'))).toEqual([]);
    expect(check(rejected('invalid_body'))).toEqual(['txn']);
  });
});
