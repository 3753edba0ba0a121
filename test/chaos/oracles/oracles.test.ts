/** Tests each oracle on valid and invalid histories. */
import { describe, expect, it } from 'vitest';
import { checkCounter, checkRepeat } from '../../../src/kv/chaos/checker/counter-oracle.ts';
import type { Operation } from '../../../src/kv/chaos/checker/history.ts';
import { checkScan, type Scan } from '../../../src/kv/chaos/checker/list-oracle.ts';
import { checkScanFreshness } from '../../../src/kv/chaos/checker/scan-freshness-oracle.ts';
import { parseDiagram } from '../../checker/history-diagram.ts';

const raised = (operation: Operation, value: string): Operation => ({
  ...operation,
  outcome: { kind: 'stored', value },
});

describe('the counter oracle', () => {
  const valid = parseDiagram(`
    a: [add k 1 → stored]              [get k → 2 7 v2]
    b:           [add k 1 → stored]
  `);
  const [first, second, read] = valid as [Operation, Operation, Operation];
  const numbered = [raised(first, '1'), raised(second, '2'), read];

  it('accepts increments applied once', () => {
    expect(checkCounter(numbered)).toEqual([]);
  });

  it('accepts increments with unknown outcomes', () => {
    const diagram = 'a: [add k 1 → ?    [get k → 1 7 v1]';
    expect(checkCounter(parseDiagram(diagram))).toEqual([]);
    expect(checkCounter(parseDiagram('a: [add k 1 → ?    [get k → missing]'))).toEqual([]);
  });

  it('finds a write applied twice', () => {
    const twice: Operation = { ...read, outcome: { kind: 'found', value: '2', revision: 7, version: 3 } };
    expect(checkCounter([...numbered.slice(0, 2), twice])[0]?.message).toContain(
      '3 writes took effect, but the counter shows 2',
    );
  });

  it('finds an increment that was lost', () => {
    const lost: Operation = { ...read, outcome: { kind: 'found', value: '1', revision: 7, version: 1 } };
    expect(checkCounter([...numbered.slice(0, 2), lost])[0]?.message).toContain('2 increments were acknowledged');
  });

  it('finds a phantom increment', () => {
    const more: Operation = { ...read, outcome: { kind: 'found', value: '3', revision: 7, version: 3 } };
    expect(checkCounter([...numbered.slice(0, 2), more])[0]?.message).toContain('2 were tried, but it shows 3');
  });

  it('finds two increments with the same result', () => {
    expect(checkCounter([raised(first, '2'), raised(second, '2'), read])[0]?.message).toContain(
      'led to the same number',
    );
  });

  it('finds a retry with a different response', () => {
    const answers = [
      { kind: 'stored', revision: 5, version: 1, created: true },
      { kind: 'stored', revision: 6, version: 2, created: false },
    ] as const;
    expect(checkRepeat({ key: 'k', idempotencyKey: 'x', answers })[0]).toContain('idempotency key x');
    expect(checkRepeat({ key: 'k', idempotencyKey: 'x', answers: [answers[0], answers[0]] })).toEqual([]);
  });
});

describe('the list oracle', () => {
  const fixed = new Map(['l/1', 'l/2', 'l/3'].map((key) => [key, key]));
  const scan = (keys: readonly string[], more: Partial<Scan> = {}): Scan => ({
    prefix: 'l/',
    items: keys.map((key) => ({ key, value: key })),
    call: 1,
    return: 2,
    outcome: 'listed',
    ...more,
  });
  const messagesFor = (each: Scan): string => checkScan(each, fixed) ?? '';

  it('ignores transient keys', () => {
    expect(messagesFor(scan(['l/1', 'l/1-5', 'l/2', 'l/3', 'l/4']))).toBe('');
  });

  it('finds missing, duplicate, misordered, out-of-prefix and altered keys', () => {
    expect(messagesFor(scan(['l/1', 'l/3']))).toContain('l/2 does not appear');
    expect(messagesFor(scan(['l/1', 'l/2', 'l/2', 'l/3']))).toContain('l/2 appears 2 times');
    expect(messagesFor(scan(['l/1', 'l/3', 'l/2']))).toContain('l/2 comes after l/3');
    expect(messagesFor(scan(['l/1', 'l/2', 'l/3', 'm/1']))).toContain('m/1 is outside the prefix');
    const altered = scan(['l/1', 'l/3'], {
      items: [
        { key: 'l/1', value: 'l/1' },
        { key: 'l/2', value: 'other' },
        { key: 'l/3', value: 'l/3' },
      ],
    });
    expect(messagesFor(altered)).toContain('l/2 holds other, not l/2');
  });

  it('allows a failed scan to omit keys', () => {
    expect(messagesFor(scan(['l/1'], { outcome: 'failed' }))).toBe('');
    expect(messagesFor(scan(['l/1', 'l/1'], { outcome: 'failed' }))).toContain('l/1 appears 2 times');
  });
});

describe('the scan freshness oracle', () => {
  /** In the diagrams, the scan runs from `(` to `)`. */
  const messagesFor = (diagram: string, shown: string | null, outcome: Scan['outcome'] = 'listed'): string => {
    const list = diagram.split('\n').find((line) => line.includes('('))!;
    const items = shown === null ? [] : [{ key: 'k', value: shown }];
    const times = { call: list.indexOf('('), return: list.indexOf(')') };
    const scan: Scan = { prefix: 'k', items, outcome, ...times };
    return checkScanFreshness([scan], parseDiagram(diagram))
      .map(({ message, evidence }) => `${message} [${evidence.map(({ id }) => id)}]`)
      .join('\n');
  };

  it('finds a scan that misses an acknowledged write', () => {
    const written = `
      a: [put k one → stored 5]  [put k two → stored 6]
      l:                                                (    )`;
    expect(messagesFor(written, 'two')).toBe('');
    expect(messagesFor(written, 'one')).toContain('k holds one, after put k "two" [1]');
    expect(messagesFor(written, null)).toContain('k does not appear, after put k "two" [1]');
    const removed = `
      a: [put k one → stored 5]  [delete k → deleted 6]
      l:                                                (    )`;
    expect(messagesFor(removed, null)).toBe('');
    expect(messagesFor(removed, 'one')).toContain('k holds one, after delete k [1]');
  });

  it('accepts concurrent writes and unknown outcomes', () => {
    const meanwhile = `
      a: [put k one → stored 5]     [delete k → deleted 6]
      l:                          (    )`;
    for (const shown of ['one', null]) expect(messagesFor(meanwhile, shown)).toBe('');
    const late = `
      a: [put k one → ?  [put k two → stored 6]
      l:                                          (    )`;
    for (const shown of ['one', 'two']) expect(messagesFor(late, shown)).toBe('');
    expect(messagesFor(late, null)).toContain('k does not appear');
    expect(messagesFor(late, null, 'failed')).toBe('');
  });

  it('orders writes by revision', () => {
    const crossed = `
      a: [put k one → stored 5           ]
      b:  [put k two → stored 6]
      l:                                     (    )`;
    expect(messagesFor(crossed, 'two')).toBe('');
    expect(messagesFor(crossed, 'one')).toContain('k holds one');
  });

  it('finds a value written only after the scan', () => {
    const after = `
      a:         [put k one → stored 5]
      l: (    )`;
    expect(messagesFor(after, null)).toBe('');
    expect(messagesFor(after, 'one')).toContain('k holds one, after no write at all');
  });
});
