/** Dividing a transaction among shards, and combining their votes into its result. */
import { expect, it } from 'vitest';
import { MAX_TXN_RESULT_BYTES } from '../../../../../src/kv/api/limits/cluster-limits.ts';
import type { Evaluation, StepResult, TxnPart } from '../../../../../src/kv/storage/store/format/txn-types.ts';
import { conclude, positionsOf, split } from '../../../../../src/kv/storage/store/index.ts';
import { del, idempotencyOf, part, put } from '../support/commands.ts';
import { times } from '../support/few-slots.ts';
import { exists, get, incr, when } from '../support/transactions.ts';

const OWNERS: Record<string, number> = { a: 10, b: 2, c: 3 };
const partsOf = (txn: TxnPart) => split(txn, 10, ({ name }) => OWNERS[name]!);
const MISSING: StepResult = { kind: 'missing' };

/** Concludes with one vote for each shard of the transaction, in ascending order of shard. */
function concludeWith(txn: TxnPart, ...votes: Partial<Evaluation>[]) {
  const parts = partsOf(txn).map((own, i) => ({
    ...own,
    vote: { holds: true, success: [], failure: [], revision: 0, ...votes[i] },
  }));
  return conclude(txn, parts, [[2, 7]]);
}

/** The result of a read whose value has this size. */
const readOf = (bytes: number): StepResult => ({
  kind: 'found',
  base64: Buffer.alloc(bytes).toString('base64'),
  contentType: 'a/b',
  revision: 1,
  version: 1,
  expiresInMs: null,
});

it('splits in ascending order of shard, and gives only the home the idempotency key', () => {
  const idempotency = idempotencyOf('t', 1);
  const txn = { ...when([exists('a'), exists('c')], [put('b', 'v'), get('b')], [del('c')]), startedMs: 5, idempotency };
  const common = { startedMs: 5, limitsStoredBytes: false };
  expect(partsOf(txn)).toEqual([
    { shard: 2, part: { ...part([put('b', 'v'), get('b')]), ...common } },
    { shard: 3, part: { ...when([exists('c')], [], [del('c')]), ...common } },
    { shard: 10, part: { ...when([exists('a')]), ...common, idempotency } },
  ]);
});

it('limits the stored bytes in every part of a wide transaction', () => {
  const parts = partsOf({ ...part([get('a'), get('b')]), limitsStoredBytes: true });
  expect(parts.map((own) => own.part.limitsStoredBytes)).toEqual([true, true]);
});

it('returns the results in request order, with a revision above the counters of all shards', () => {
  const deleted = { kind: 'deleted', revision: 0 } as const;
  const txn = part([del('a'), del('b'), get('c'), get('b')]);
  expect(
    concludeWith(
      txn,
      { success: [deleted, readOf(4)], revision: 5 },
      { success: [MISSING], revision: 9 },
      { success: [deleted], revision: 7 },
    ),
  ).toEqual({
    kind: 'committed',
    succeeded: true,
    positions: [[2, 7]],
    results: [
      { kind: 'deleted', revision: 10, shard: 's10' },
      { kind: 'deleted', revision: 10, shard: 's2' },
      { kind: 'missing', shard: 's3' },
      { ...readOf(4), shard: 's2' },
    ],
  });
});

it('takes the failure branch if the comparisons of any shard are false', () => {
  const txn = when([exists('b'), exists('c')], [], [get('b')]);
  expect(concludeWith(txn, { failure: [MISSING] }, { holds: false, success: null })).toMatchObject({
    succeeded: false,
    results: [MISSING],
  });
});

it('reports the error of a refused write before an earlier invalid increment', () => {
  const refused = { kind: 'refused', error: { code: 'lease_full', detail: 'full' } } as const;
  expect(concludeWith(part([incr('b'), del('b')]), { success: [{ kind: 'not_a_number' }, refused] })).toEqual({
    kind: 'txn_invalid',
    code: 'lease_full',
    detail: 'full; nothing was applied',
  });
});

it('names the branch and the position of the first invalid increment', () => {
  const txn = when([], [], [get('b'), incr('b'), incr('b')]);
  const failure = [MISSING, { kind: 'not_a_number' }, { kind: 'not_a_number' }] as const;
  expect(concludeWith(txn, { holds: false, failure })).toMatchObject({
    detail: expect.stringMatching(/^failure\[1\]/),
  });
});

it('limits the sum of the values read on all shards', () => {
  const half = MAX_TXN_RESULT_BYTES / 2;
  const txn = part([get('b'), get('c')]);
  expect(concludeWith(txn, { success: [readOf(half)] }, { success: [readOf(half + 1)] })).toMatchObject({
    code: 'value_too_large',
  });
});

it.each([
  { gets: 100, maxBytes: 65_536 },
  { gets: 101, maxBytes: 131_072 },
])('limits a recorded result of $gets gets to $maxBytes bytes', ({ gets, maxBytes }) => {
  const txn = { ...part([...times(gets, () => get('b')), del('b')]), idempotency: idempotencyOf('t', 1) };
  const reading = (bytes: number) => concludeWith(txn, { success: [readOf(bytes), ...times(gets, () => MISSING)] });
  expect(reading(maxBytes).kind).toBe('committed');
  expect(reading(maxBytes + 1)).toMatchObject({
    detail: `success: the values read exceed ${maxBytes} bytes, the limit with an Idempotency-Key; nothing was applied`,
  });
});

it('throws if a vote lacks the result of an operation', () => {
  expect(() => concludeWith(part([get('b')]), { success: [] })).toThrow('invariant: a vote does not match its part');
});

it('gives a session the highest position of each shard in the votes and their handoff vectors', () => {
  const positions = positionsOf([
    {
      shard: 2,
      index: 10,
      handoff: [
        [3, 4],
        [5, 6],
      ],
    },
    {
      shard: 3,
      index: 7,
      handoff: [
        [2, 9],
        [5, 1],
      ],
    },
  ]);
  expect(Object.fromEntries(positions)).toEqual({ 2: 10, 3: 7, 5: 6 });
  expect(positions).toHaveLength(3);
});
