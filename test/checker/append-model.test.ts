/** Tests the list and counter models. */
import { describe, expect, it } from 'vitest';
import { appendModel, counterModel } from '../../src/kv/chaos/checker/append-model.ts';
import { HistoryRecorder, type Operation } from '../../src/kv/chaos/checker/history.ts';
import { checkLinearizable } from '../../src/kv/chaos/checker/linearizability.ts';
import { parseDiagram } from './history-diagram.ts';

const comma = appendModel((value) => (value === '-' ? [] : value.split(',')));
const message = (history: readonly Operation[], model: typeof comma | typeof counterModel): string | null => {
  const result = model === comma ? checkLinearizable(comma, history) : checkLinearizable(counterModel, history);
  if (result.ok) return null;
  return result.kind === 'violation' ? result.violation.message : result.message;
};
const list = (diagram: string): string | null => message(parseDiagram(diagram), comma);
const counter = (diagram: string): string | null => message(parseDiagram(diagram), counterModel);

describe('appendModel', () => {
  it('accepts concurrent appends in any order, and an open append late or never', () => {
    expect(
      list(`
        a: [append k 1 → stored]  [append k 2 → ?
        b: [append k 3 → stored]                   [get k → 3,1]  [get k → 3,1,2]
        c:                        [append k 4 → ?
      `),
    ).toBeNull();
  });

  it('rejects a lost append', () => {
    expect(
      list(`
        a: [append k 1 → stored]  [append k 2 → stored]
        b:                                               [get k → 2]
      `),
    ).toContain('b get k → found "2"');
  });

  it('rejects reordered, duplicated or vanished appends', () => {
    const appends = 'a: [append k 1 → stored]  [append k 2 → stored]';
    expect(list(`${appends}  [get k → 2,1]`)).toContain('key k ');
    expect(list(`${appends}  [get k → 1,2,2]`)).toContain('key k ');
    expect(list(`${appends}  [get k → 1,2]  [get k → 1]`)).toContain('found "1"');
    expect(list(`${appends}  [get k → missing]`)).toContain('missing');
    expect(list(`${appends}  [get k → 1,2]`)).toBeNull();
  });

  it('rejects readers that see different orders', () => {
    expect(
      list(`
        a: [append k 1 → stored]
        b: [append k 2 → stored]
        c:                        [get k → 1,2]
        d:                        [get k → 2,1]
      `),
    ).toContain('key k ');
  });

  it('reports a value or operation that does not belong to a list', () => {
    const history = parseDiagram('a: [append k 1 → stored]  [get k → half]  [get k → 7]');
    const result = checkLinearizable(appendModel(), history);
    expect(!result.ok && result.kind === 'violation' && result.violation.message).toContain('a get k → found "half"');
    expect(() => checkLinearizable(comma, parseDiagram('a: [put k 1 → stored]'))).toThrow(
      'put is not a list operation',
    );
  });

  it('checks 1,600 appends from 16 clients', { tags: 'slow' }, () => {
    const recorder = new HistoryRecorder();
    const elements: string[] = [];
    for (let round = 0; round < 100; round++) {
      const open = Array.from({ length: 16 }, (_, client) => {
        const value = `${round}.${client}`;
        return { value, id: recorder.invoke({ client: `c${client}`, kind: 'append', key: 'k', value }) };
      });
      // Each round's appends take effect backwards; every third is left open.
      for (const { value } of open.toReversed()) elements.push(value);
      for (const { id } of open.filter((_, client) => client % 3 !== 0)) recorder.ok(id, { kind: 'stored' });
      const read = recorder.invoke({ client: 'reader', kind: 'get', key: 'k' });
      recorder.ok(read, { kind: 'found', value: elements.join(',') });
    }
    const history = recorder.operations();
    expect(message(history, comma)).toBeNull();
    const swapped = history.map((op) => {
      if (op.id !== history.length - 1 || op.outcome.kind !== 'found') return op;
      const reordered = [...elements.slice(0, 40), elements[41]!, elements[40]!, ...elements.slice(42)];
      return { ...op, outcome: { ...op.outcome, value: reordered.join(',') } };
    });
    expect(message(swapped, comma)).toContain('key k ');
  });
});

describe('counterModel', () => {
  it('accepts an open addition applied late or never', () => {
    expect(
      counter(`
        a: [add k 5 → stored]  [add k 2 → ?
        b:                                   [get k → 5]  [get k → 7]
        c: [get k → missing]   [add k 3 → ?
      `),
    ).toBeNull();
  });

  it('rejects a lost or duplicated addition', () => {
    expect(
      counter(`
        a: [add k 5 → stored]  [add k 2 → stored]
        b:                                         [get k → 5]
      `),
    ).toContain('found "5"');
    expect(
      counter(`
        a: [add k 5 → ?
        b:               [get k → 10]
      `),
    ).toContain('found "10"');
  });

  it('supports negative additions', () => {
    const down = 'a: [add k 5 → stored]  [add k -2 → stored]';
    expect(counter(`${down}  [get k → 3]`)).toBeNull();
    expect(counter(`${down}  [get k → 5]`)).toContain('found "5"');
  });
});
