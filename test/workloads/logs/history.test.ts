import { describe, expect, it } from 'vitest';
import type { Call } from '../../../src/kv/chaos/workloads/calls.ts';
import type { DeletionEnd, FinalState, Read, Request } from '../../../src/kv/chaos/workloads/logs/history.ts';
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

/**
 * @param entries `q` stands for the first append of the request q, `q+` for its second, `-` for a gap, and `!` for the
 *   end of a gap that is reported with `log_truncated`
 */
const read = (entries: string, { after = 0, ...more }: Partial<Read> = {}): Partial<Call> => ({
  name: 'read',
  input: { kind: 'read', log: 'a', after, isComplete: true, ...more },
  result: (entries.match(/\S+/g) ?? []).flatMap((entry, i) =>
    entry === '-' ? [] : [[after + i + 1, entry === '!' ? null : `${entry[0]} success ${entry.length - 1}`]],
  ),
});

const list = (entries: string): Partial<Call> => read(entries, { isList: true });

const deletion = (
  before: number | null,
  last: number,
  ending: DeletionEnd | 'unknown' = 'complete',
): Partial<Call> => ({
  name: 'deletion',
  input: { kind: 'delete', log: 'a', before, last },
  ...(ending === 'unknown' ? { outcome: ending } : { result: ending }),
});

const CONSUME = { kind: 'consume', log: 'a' };
const consume = (position: number, count: number, sum: number, entries: [number, string][] = []): Partial<Call> => ({
  name: 'consume',
  input: CONSUME,
  result: { entries, position, count, sum },
});

const overwrite = (outcome: Call['outcome']): Partial<Call> => ({
  name: 'w',
  input: { kind: 'overwrite', name: 'w' },
  outcome,
  ...(outcome === 'rejected' && { code: 'log_protected' }),
});

const TWO = [append('p', [1]), append('q', [2])];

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
    ['a refused overwrite', [...TWO, overwrite('rejected'), overwrite('unknown'), read('p q'), end(2)]],
    [
      'a consumer whose handler runs twice',
      [
        ...TWO,
        consume(2, 2, 3, [
          [1, 'p success 0'],
          [1, 'p success 0'],
        ]),
        end(2),
      ],
    ],
    ['a trim that has stopped at a consumer', [...TWO, deletion(3, 2, 'held'), read('!'), list('- q'), end(2)]],
    ['a deletion that is logged after its effect', [...TWO, read('- !'), { ...deletion(3, 2), callMs: 19 }, end(2)]],
    ['a deletion that takes effect late', [deletion(null, 0, 'unknown'), ...TWO, read('p q'), list(''), end(2)]],
    [
      'entries that were deleted before anyone saw them',
      [append('p', 'unknown', TWICE), append('q', 'unknown'), deletion(2, 0), list('- p+'), deletion(null, 2), end(3)],
    ],
    [
      'a trim in a history of 0.7.0',
      [...TWO, read('p q'), { input: { kind: 'trim' } }, read('', { after: 2 }), end(2)],
    ],
  ])('accepts %s', (_, calls) => {
    expect(replay(logsChecker, calls)).toEqual([]);
  });

  it.each<[string, Partial<Call>[]]>([
    // A reused position
    ['has both', [append('p', [1]), deletion(null, 1), append('q', [1]), end(1)]],
    ['is 0, but its last entry is 1', [append('p', [1]), deletion(null, 1), end(0)]],
    ['has left no counter', [deletion(null, 0, 'counter deleted'), end(0)]],
    ['although it was gone', [append('p', 'unknown'), deletion(null, 1), read('p'), end(1)]],
    // A changed entry
    ['has both', [append('p', [1]), overwrite('unknown'), read('w'), end(1)]],
    ['has both', [append('p', [1]), consume(1, 1, 1, [[1, 'w']]), end(1)]],
    ['w was not refused', [overwrite('committed'), end(0)]],
    ['w was applied in part', [overwrite('rejected'), end(0, [['w', '', 1]])]],
    // A skip, silent or without a cause
    ['has 2 after 0', [...TWO, deletion(2, 2), read('- q'), end(2)]],
    ['before the call of read', [...TWO, deletion(null, 2), read(''), end(2)]],
    ['has lost entry 2', [...TWO, deletion(2, 2), read('- !'), end(2)]],
    ['has lost entry 1', [...TWO, list('- q'), deletion(2, 2), end(2)]],
    ['although it was gone', [...TWO, deletion(2, 2, 'unknown'), read('!'), read('p q'), end(2)]],
    ['log_rewound', [{ ...read(''), outcome: 'rejected', code: 'log_rewound', result: undefined }, end(0)]],
    ['1 positions that no call has shown', [append('p', 'rejected'), append('q', [2]), deletion(null, 2), end(2)]],
    // Consumers
    ['has had 3 effects', [...TWO, consume(2, 3, 5), end(2)]],
    ['has had 1 effects', [...TWO, consume(2, 1, 2), end(2)]],
    ['has processed other entries', [...TWO, consume(2, 2, 4), end(2)]],
    ['before the call of consume', [...TWO, consume(1, 1, 1), end(2)]],
    [
      'its consumer has yet to process',
      [...TWO, deletion(3, 2), { input: CONSUME, outcome: 'rejected', code: 'log_truncated' }, end(2)],
    ],
    // Appends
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
