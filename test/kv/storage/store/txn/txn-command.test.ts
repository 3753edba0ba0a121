/** How a shard evaluates and applies a transaction whose keys are all its own. */
import { beforeEach, expect, it } from 'vitest';
import type { Compare } from '../../../../../src/kv/api/data/keys.ts';
import { queueKey } from '../../../../../src/kv/api/format/lease-codec.ts';
import { MAX_TXN_RESULT_BYTES } from '../../../../../src/kv/api/limits/cluster-limits.ts';
import { IDEMPOTENCY_TTL_MS } from '../../../../../src/kv/storage/store/commands/idempotency.ts';
import type { TxnPart } from '../../../../../src/kv/storage/store/format/txn-types.ts';
import { slotOfKey } from '../../../../../src/shardctrl/index.ts';
import { del, idempotencyOf, part, put } from '../support/commands.ts';
import { times } from '../support/few-slots.ts';
import type { Machine } from '../support/machine.ts';
import { freeze } from '../support/moves.ts';
import {
  acquire,
  eventsOf,
  exists,
  found,
  get,
  hasRevision,
  hasValue,
  holdLocks,
  incr,
  isMissing,
  recordOf,
  runFor,
  shardWith,
  slotsOfKeys,
  textOf,
  txnOf,
  when,
} from '../support/transactions.ts';

let shard: Machine;

beforeEach(async () => {
  shard = await shardWith(slotsOfKeys('a', 'b', 'c'));
});

const commit = (txn: TxnPart) => runFor('committed', shard, txnOf(txn));
const reject = (txn: TxnPart) => runFor('txn_invalid', shard, txnOf(txn));

it.each<[string, Compare[], boolean]>([
  ['a stored key exists', [exists('a')], true],
  ['a stored key is missing', [isMissing('a')], false],
  ['a missing key exists', [exists('c')], false],
  ['a missing key is missing', [isMissing('c')], true],
  ['a key has its revision', [hasRevision('b', 2)], true],
  ['a key has an earlier revision', [hasRevision('b', 1)], false],
  ['a key has a later revision', [hasRevision('b', 3)], false],
  ['a stored key has revision 0', [hasRevision('a', 0)], false],
  ['a missing key has revision 0', [hasRevision('c', 0)], true],
  ['a missing key has revision 1', [hasRevision('c', 1)], false],
  ['a key has its value', [hasValue('a', 'one')], true],
  ['a key has a prefix of its value', [hasValue('a', 'on')], false],
  ['a missing key has an empty value', [hasValue('c', '')], false],
  ['two keys have their revisions', [hasRevision('a', 1), hasRevision('b', 2), exists('a')], true],
  ['both a stored and a missing key exist', [exists('a'), exists('c')], false],
])('chooses the branch if the comparisons say that %s', async (_, compare, succeeded) => {
  await shard.run(put('a', 'one'));
  await shard.run(put('b', 'two'));
  expect(await commit(when(compare, [put('c', 'success')], [put('c', 'failure')]))).toMatchObject({ succeeded });
  expect(textOf(shard, 'c')).toBe(succeeded ? 'success' : 'failure');
});

it('gives all writes one new revision, and reports the stored revision for reads and failed conditions', async () => {
  for (const key of ['a', 'b', '{b}2']) await shard.run(put(key, 'old', { contentType: 'a/b' }));
  const ifAbsent = put('{b}2', 'new', { condition: { kind: 'absent' } });
  expect(
    await commit(part([put('a', 'new'), get('a'), del('b'), ifAbsent, incr('c'), del('{c}2'), get('{c}3')])),
  ).toEqual({
    kind: 'committed',
    succeeded: true,
    positions: [],
    results: [
      { kind: 'stored', created: false, revision: 4, version: 2 },
      { ...found('old'), contentType: 'a/b', revision: 1, version: 1, expiresInMs: null },
      { kind: 'deleted', revision: 4 },
      { kind: 'precondition_failed', revision: 3 },
      { kind: 'incremented', value: '1', revision: 4, version: 1 },
      { kind: 'missing' },
      { kind: 'missing' },
    ].map((result) => ({ ...result, shard: 's1' })),
  });
  expect(['a', 'b', '{b}2', 'c'].map((key) => recordOf(shard, key)?.revision)).toEqual([4, undefined, 3, 4]);
});

it('counts TTLs from the time of its entry', async () => {
  await shard.run(put('a', 'v', { ttlMs: 100 }));
  shard.nowMs += 30;
  const { results } = await commit(part([get('a'), put('b', 'v', { ttlMs: 100 })]));
  expect(results[0]).toMatchObject({ expiresInMs: 70 });
  expect(recordOf(shard, 'b')).toMatchObject({ expiresMs: shard.nowMs + 100 });
});

it('removes an expired key before it writes, so that the events of the key have increasing revisions', async () => {
  await shard.run(put('a', 'v', { ttlMs: 100 }));
  shard.nowMs += 100;
  expect(await commit(when([isMissing('a')], [put('a', 'v')]))).toMatchObject({ succeeded: true });
  expect(eventsOf(shard).slice(1)).toMatchObject([
    { kind: 'expire', revision: 2 },
    { kind: 'put', record: { revision: 3, version: 1 } },
  ]);
});

it('reports the holder of a lock as such, and queues another lease once', async () => {
  const results = [];
  for (const lease of ['x', 'x', 'y']) results.push(...(await commit(part([acquire('a', lease)]))).results);
  expect(results).toMatchObject([{ kind: 'granted', revision: 1 }, { kind: 'held', token: 1 }, { kind: 'queued' }]);
  expect(recordOf(shard, queueKey(Buffer.from('a')))).toMatchObject({ version: 1 });
});

it('applies and records nothing if a write of the chosen branch is invalid', async () => {
  await shard.run(put('b', 'text'));
  const txn = { ...part([put('a', 'v'), incr('b')]), idempotency: idempotencyOf('t', 1) };
  expect(await reject(txn)).toEqual({
    kind: 'txn_invalid',
    code: 'not_a_number',
    detail: 'success[1]: the value or the sum is not a decimal int64; nothing was applied',
  });
  expect(textOf(shard, 'a')).toBeNull();
  await shard.run(del('b'));
  await commit(txn);
});

it('ignores an invalid write in the other branch', async () => {
  await shard.run(put('b', 'text'));
  await commit(when([exists('b')], [], [incr('b')]));
});

it('reads values up to the limit of a response, and rejects one more byte', async () => {
  await shard.run(put('a', 'v'.repeat(MAX_TXN_RESULT_BYTES / 4), { contentType: '' }));
  await shard.run(put('b', 'v', { contentType: '' }));
  const atLimit = times(4, () => get('a'));
  await commit(part(atLimit));
  expect(await reject(when([exists('c')], [], [...atLimit, get('b')]))).toMatchObject({
    code: 'value_too_large',
    detail: `failure: the values read exceed ${MAX_TXN_RESULT_BYTES} bytes; nothing was applied`,
  });
});

it('replays a retry, and rejects another request with the same idempotency key', async () => {
  const txn = { ...when([isMissing('b')], [incr('b'), incr('a')]), idempotency: idempotencyOf('t', 1) };
  const first = await commit(txn);
  expect(await commit(txn)).toEqual(first);
  await runFor('conflict', shard, txnOf({ ...txn, idempotency: idempotencyOf('t', 2) }));
  expect(textOf(shard, 'a')).toBe('1');
});

it('runs a request again once its idempotency record has expired', async () => {
  const txn = { ...part([incr('a')]), idempotency: idempotencyOf('t', 1) };
  const values = [];
  for (const waitMs of [0, IDEMPOTENCY_TTL_MS - 1, 1]) {
    shard.nowMs += waitMs;
    await commit(txn);
    values.push(textOf(shard, 'a'));
  }
  expect(values).toEqual(['1', '1', '2']);
});

it('replays a retry whose keys are locked, although its comparison is false by now', async () => {
  const txn = { ...when([isMissing('a')], [incr('a'), incr('b')]), idempotency: idempotencyOf('t', 1) };
  const first = await commit(txn);
  await holdLocks(shard, 'b');
  expect(await commit(txn)).toEqual(first);
});

it('does not replay a retry once its anchor is frozen', async () => {
  const txn = { ...part([incr('a'), incr('b')]), idempotency: idempotencyOf('t', 1) };
  await commit(txn);
  await shard.run({ kind: 'begin_export', move: 1, slots: slotsOfKeys('a') });
  await freeze(shard, 1, slotsOfKeys('a'));
  expect(await runFor('blocked', shard, txnOf(txn))).toMatchObject({ cause: 'slot_moving' });
});

it('names the slot that it does not serve, even if another key is locked', async () => {
  await holdLocks(shard, 'a');
  expect(await shard.run(txnOf(part([del('a'), del('z')])))).toEqual({
    kind: 'blocked',
    cause: 'slot_moving',
    slot: slotOfKey(Buffer.from('z')),
  });
});
