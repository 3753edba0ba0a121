import { describe, expect, it } from 'vitest';
import type { Call } from '../../../src/kv/chaos/workloads/calls.ts';
import type { FinalState, Request } from '../../../src/kv/chaos/workloads/logs/history.ts';
import { logsChecker } from '../../../src/kv/chaos/workloads/logs/workload.ts';
import { replay } from '../replay.ts';

const TWICE = { success: ['a', 'a'] };

/** @param ending the positions, or the outcome of a call without a result */
const append = (
  name: string,
  ending: number[] | 'unknown' | 'rejected',
  request: Partial<Request> = {},
): Partial<Call> => ({
  name,
  input: { kind: 'append', name, success: ['a'], failure: [], hasReceipt: false, ...request },
  ...(Array.isArray(ending) ? { result: { branch: 'success', positions: ending } } : { outcome: ending }),
});

/** @param entries `q` stands for the first append of the request q, `q+` for its second, and `-` for a gap */
const read = (entries: string): Partial<Call> => ({
  name: 'read',
  input: { kind: 'read', log: 'a', after: 0, isComplete: true },
  result: (entries.match(/\S+/g) ?? []).flatMap((entry, i) =>
    entry === '-' ? [] : [[i + 1, `${entry[0]} success ${entry.length - 1}`]],
  ),
});

const end = (counter: number, receipts: FinalState['receipts'] = []): Partial<Call> => ({
  input: { kind: 'final read' },
  result: { counters: { a: counter }, receipts },
});

describe('the log checker', () => {
  it('accepts repeats, aborts, and unknown outcomes that take effect late or never', () => {
    const calls = [
      append('p', 'unknown', { hasReceipt: true }),
      append('q', [1, 2], TWICE),
      append('r', 'rejected'),
      append('s', 'unknown'),
      append('q', [1, 2], TWICE),
      read('q q+ p'),
      end(3, [['p', 'success', 1]]),
    ];
    expect(replay(logsChecker, calls)).toEqual([]);
  });

  it.each<[string, Partial<Call>[]]>([
    ['has 3 after 1', [append('p', [1]), append('q', [3]), read('p - q'), end(3)]],
    ['is 2, but its last entry is 1', [append('p', [1]), append('q', 'rejected'), read('p'), end(2)]],
    ['has both', [append('p', [1]), append('q', [1]), end(1)]],
    ['is at both', [append('p', 'unknown'), read('p p'), end(2)]],
    ['p got both', [append('p', [1]), append('p', [2]), end(2)]],
    ['before the call of q', [append('p', [2]), append('q', [1]), read('q p'), end(2)]],
    ['before the call of read', [append('p', [1]), read(''), end(1)]],
    ['was rejected, but applied', [append('p', 'rejected'), read('p'), end(1)]],
    ['only in part', [append('p', 'unknown', TWICE), read('p'), end(1)]],
    ['only in part', [append('p', [1], { hasReceipt: true }), read('p'), end(1)]],
    ['only in part', [append('p', 'unknown', { hasReceipt: true }), read(''), end(0, [['p', 'success', 1]])]],
    ['applied 2 times', [append('p', [1], { hasReceipt: true }), read('p'), end(1, [['p', 'success', 2]])]],
    ['got position 3 after 1', [append('p', 'unknown', TWICE), append('q', 'unknown'), read('p q p+'), end(3)]],
    ['expected the log at 1', [append('p', [1], { expected: 1 }), read('p'), end(1)]],
    ['but must not', [append('p', [1], { outcome: 'failure' }), read('p'), end(1)]],
    ['no request has appended', [read('p'), end(1)]],
  ])('reports "%s"', (violation, calls) => {
    expect(replay(logsChecker, calls)).toEqual([[expect.stringContaining(violation), expect.any(String)]]);
  });
});
