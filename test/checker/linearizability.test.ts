/** Tests the checker's cost on large histories and its step limit. */
import { describe, expect, it } from 'vitest';
import { checkHistory } from '../../src/kv/chaos/checker/check-history.ts';
import { HistoryRecorder, type Operation } from '../../src/kv/chaos/checker/history.ts';
import { checkLinearizable } from '../../src/kv/chaos/checker/linearizability.ts';
import { registerModel } from '../../src/kv/chaos/checker/register-model.ts';
import { parseDiagram } from './history-diagram.ts';
import { type GeneratorOptions, generateHistory } from './history-generator.ts';

/** Makes a late read return an early value. */
function withStaleRead(history: readonly Operation[]): { history: Operation[]; victim: Operation } {
  const reads = history.filter(({ outcome }) => outcome.kind === 'found');
  const victim = reads[Math.floor(reads.length * 0.9)]!;
  const early = reads.find(({ key }) => key === victim.key)!;
  return { history: history.map((op) => (op === victim ? { ...op, outcome: early.outcome } : op)), victim };
}

const large: Omit<GeneratorOptions, 'seed'> = {
  ...{ keys: 50, operations: 10_000, clients: 64, revisions: true, unknown: 0.02 },
};

describe('large histories', () => {
  it.each([1, 2, 3])('checks 10,000 operations in under two steps each (seed %i)', { tags: 'slow' }, (seed) => {
    const result = checkLinearizable(registerModel, generateHistory({ ...large, seed }));
    expect(result).toMatchObject({ ok: true, keys: 50, operations: 10_000 });
    if (result.ok) expect(result.steps).toBeLessThan(20_000);
  });

  it('needs under three steps per operation without revisions', { tags: 'slow' }, () => {
    const result = checkLinearizable(registerModel, generateHistory({ ...large, seed: 4, revisions: false }));
    expect(result.ok && result.steps).toBeLessThan(30_000);
  });

  it('stays near linear on one key with hundreds of lost responses', { tags: 'slow' }, () => {
    const result = checkLinearizable(registerModel, generateHistory({ ...large, keys: 1, clients: 16, seed: 5 }));
    expect(result.ok && result.steps).toBeLessThan(150_000);
  });

  it.each([1, 2, 3])('finds one stale read among 10,000 operations (seed %i)', { tags: 'slow' }, (seed) => {
    const { history, victim } = withStaleRead(generateHistory({ ...large, seed }));
    const result = checkLinearizable(registerModel, history);
    expect(result).toMatchObject({ ok: false, kind: 'violation', violation: { key: victim.key, shortest: true } });
    if (!result.ok && result.kind === 'violation') {
      expect(result.violation.culprits.map(({ id }) => id)).toEqual([victim.id]);
    }
  });

  it('gives the same result for any record order', () => {
    const { history } = withStaleRead(generateHistory({ ...large, operations: 2_000, seed: 8 }));
    const keyOrder = [...history].sort((a, b) => (a.key < b.key ? -1 : a.key > b.key ? 1 : b.id - a.id));
    const once = checkLinearizable(registerModel, keyOrder);
    expect(checkLinearizable(registerModel, history)).toEqual(once);
  });
});

/** Builds an expensive history: 40 concurrent writes followed by two conflicting reads. */
function expensiveHistory(): Operation[] {
  const recorder = new HistoryRecorder();
  const open = Array.from({ length: 40 }, (_, client) =>
    recorder.invoke({ client: `c${client}`, kind: 'put', key: 'k', value: `v${client % 20}` }),
  );
  for (const id of open) recorder.ok(id, { kind: 'stored' });
  for (let value = 0; value < 2; value++) {
    recorder.ok(recorder.invoke({ client: 'r', kind: 'get', key: 'k' }), { kind: 'found', value: `v${value}` });
  }
  for (const value of ['a', 'b'])
    recorder.ok(recorder.invoke({ client: 'x', kind: 'put', key: value, value }), { kind: 'stored' });
  return [...recorder.operations()];
}

describe('step limit', () => {
  it('reports too_large instead of a verdict', () => {
    const history = generateHistory({ ...large, operations: 500, keys: 2, seed: 1 });
    const result = checkLinearizable(registerModel, history, { maxSteps: 20 });
    expect(result).toEqual({
      ok: false,
      kind: 'too_large',
      tooLarge: ['k0', 'k1'],
      message: 'not decided within 20 steps: key k0, key k1',
    });
    expect(checkHistory(history, { maxSteps: 20 })).toContain('not decided');
  });

  it('lists only the undecided keys', () => {
    const result = checkLinearizable(registerModel, expensiveHistory(), { maxSteps: 300 });
    expect(result).toMatchObject({ ok: false, kind: 'too_large', tooLarge: ['k'] });
  });

  it('does not hide a violation of another key', () => {
    const bad = parseDiagram('a: [put bad one → stored]  [get bad → two]').map((op) => ({ ...op, id: op.id + 1_000 }));
    const result = checkLinearizable(registerModel, [...expensiveHistory(), ...bad], { maxSteps: 300 });
    expect(result).toMatchObject({ ok: false, kind: 'violation', violation: { key: 'bad' } });
  });
});

it('treats open writes as interchangeable regardless of their error text', () => {
  const recorder = new HistoryRecorder();
  const lose = (kind: 'put' | 'delete', i: number): void => {
    const id = recorder.invoke({ client: `c${i}`, kind, key: 'k', ...(kind === 'put' ? { value: `v${i}` } : {}) });
    recorder.unknown(id, `the connection to n${i} broke`);
  };
  for (let i = 0; i < 30; i++) lose(i % 10 === 0 ? 'delete' : 'put', i);
  const id = recorder.invoke({ client: 'c', kind: 'put', key: 'k', value: 'v' });
  recorder.ok(id, { kind: 'stored', created: false, version: 29, revision: 100 });
  const result = checkLinearizable(registerModel, [...recorder.operations()], { maxSteps: 20_000 });
  expect(result).toMatchObject({ ok: false, kind: 'violation' });
});

describe('checkHistory', { tags: 'slow' }, () => {
  it('returns null for a valid history and both reports for an invalid one', () => {
    expect(checkHistory(generateHistory({ ...large, seed: 9 }))).toBeNull();
    const report = checkHistory(parseDiagram('a: [put k one → stored 5]  [put k two → stored 4]'));
    expect(report).toContain('key k is not linearizable');
    expect(report).toContain('revision 4 came after revision 5');
  });
});
