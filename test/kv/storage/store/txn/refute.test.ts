/** When a shard answers a transaction with a false comparison by itself. It serves `a`, `b` and `c`, but not `z`. */
import { setImmediate as turn } from 'node:timers/promises';
import { beforeEach, expect, it } from 'vitest';
import type { Compare, TxnOp } from '../../../../../src/kv/api/data/keys.ts';
import { recordKey } from '../../../../../src/kv/storage/store/format/key-layout.ts';
import type { TxnPart } from '../../../../../src/kv/storage/store/format/txn-types.ts';
import { isRefutable, LOCKED } from '../../../../../src/kv/storage/store/index.ts';
import { LEVEL_2 } from '../../../../../src/shardctrl/index.ts';
import { ColdShard } from '../support/cold-shard.ts';
import { del, idempotencyOf, part, put } from '../support/commands.ts';
import type { Machine } from '../support/machine.ts';
import {
  exists,
  found,
  get,
  hasRevision,
  hasValue,
  holdLocks,
  isMissing,
  lockedKeys,
  lockOf,
  MIB,
  runFor,
  shardWith,
  slotsOfKeys,
  textOf,
  txnOf,
  when,
} from '../support/transactions.ts';

const SLOTS = slotsOfKeys('a', 'b', 'c');
const idempotency = idempotencyOf('t', 1);

let shard: Machine;

/** Stores `a` with revision 1 and `b` with revision 2. */
beforeEach(async () => {
  shard = await shardWith(SLOTS);
  for (const key of ['a', 'b']) await shard.run(put(key, 'v'));
});

/** A transaction that the shard cannot commit by itself, so it is either refuted or blocked. */
const spanning = (compare: Compare[], failure: TxnOp[] = []): TxnPart => when(compare, [del('z')], failure);

async function isRefuted(txn: TxnPart): Promise<boolean> {
  const predicted = shard.machine.seemsRefuted(txn);
  const result = await shard.run(txnOf(txn));
  expect(result).toMatchObject(predicted ? { kind: 'committed', succeeded: false } : { kind: 'blocked' });
  return predicted;
}

it('returns the reads of the failure branch, and changes nothing', async () => {
  await shard.run(put('c', 'v', { ttlMs: 100 }));
  shard.nowMs += 30;
  expect(await shard.run(txnOf(when([exists('a'), isMissing('b')], [del('a'), del('z')], [get('c')])))).toMatchObject({
    succeeded: false,
    results: [{ ...found('v'), expiresInMs: 70 }],
  });
  expect([textOf(shard, 'a'), shard.machine.revision, lockedKeys(shard)]).toEqual(['v', 3, []]);
});

it.each<[string, TxnPart]>([
  ['its comparisons hold', spanning([exists('a')])],
  ['its false comparison is on a key of another shard', spanning([exists('z')])],
  ['its failure branch writes', spanning([isMissing('a')], [get('a'), del('b')])],
  ['its failure branch reads a key of another shard', spanning([isMissing('a')], [get('z')])],
  ['it is wide', { ...spanning([isMissing('a')]), limitsStoredBytes: true }],
])('does not refute a transaction if %s', async (_, txn) => {
  expect(await isRefuted(txn)).toBe(false);
});

it('does not consider a transaction without comparisons refutable', () => {
  expect([spanning([]), spanning([exists('a')])].map(isRefutable)).toEqual([false, true]);
});

it('refutes with a comparison that follows those of locked keys and of other shards', async () => {
  await holdLocks(shard, 'b');
  expect(await isRefuted(spanning([exists('z'), hasRevision('b', 2), isMissing('a')]))).toBe(true);
});

it('refutes with a key that has expired', async () => {
  await shard.run(put('c', 'v', { ttlMs: 100 }));
  shard.nowMs += 100;
  expect(await shard.run(txnOf(spanning([exists('c')])))).toMatchObject({ succeeded: false });
});

it('does not refute if the failure branch reads a locked key', async () => {
  await holdLocks(shard, 'b');
  expect(await isRefuted(spanning([isMissing('a')], [get('b')]))).toBe(false);
});

it('refutes a comparison of a locked key with an earlier revision, which it can never have again', async () => {
  await holdLocks(shard, 'b');
  expect(await isRefuted(when([hasRevision('b', 1)], [del('b')]))).toBe(true);
});

it.each<[string, Compare]>([
  ['revision 0, because the holder may have deleted the key', hasRevision('b', 0)],
  ['its stored revision', hasRevision('b', 2)],
  ['a later revision, which the holder may have written', hasRevision('b', 3)],
  ['a revision while the key is missing', hasRevision('c', 1)],
  ['another value', hasValue('b', 'other')],
  ['its absence', isMissing('b')],
  ['its existence', exists('c')],
])('does not refute a comparison of a locked key with %s', async (_, compare) => {
  await holdLocks(shard, 'b', 'c');
  expect(await isRefuted(spanning([compare]))).toBe(false);
});

it('does not refute below feature level 3, where older replicas would not', async () => {
  const older = await shardWith(SLOTS, LEVEL_2);
  await runFor('blocked', older, txnOf(spanning([exists('a')])));
});

it('records the result, so that a late duplicate cannot succeed', async () => {
  const txn = { ...when([exists('c')], [del('b'), del('{c}locked')]), idempotency };
  await holdLocks(shard, '{c}locked');
  const first = await runFor('committed', shard, txnOf(txn));
  await shard.run(put('c', 'v'));
  expect(await shard.run(txnOf(txn))).toEqual(first);
});

it('does not record a result while a solo commit, which may be the same request, holds the anchor', async () => {
  const txn = when([isMissing('b')], [del('a')]);
  await holdLocks(shard, 'a');
  expect(await shard.run(txnOf({ ...txn, idempotency }))).toMatchObject(LOCKED);
  expect(await shard.run(txnOf(txn))).toMatchObject({ succeeded: false });
});

it('records a result while a shared commit of another home holds the anchor', async () => {
  await shard.run(lockOf([part([del('a')])]));
  expect(await isRefuted({ ...when([isMissing('b')], [del('a')]), idempotency })).toBe(true);
});

it('does not record a result if it does not serve the anchor', async () => {
  const txn = { ...when([isMissing('b')], [del('0')]), idempotency };
  expect(await shard.run(txnOf(txn))).toMatchObject({ cause: 'slot_moving' });
});

it.each([
  ['false', isMissing('a')],
  ['true', exists('a')],
])('reads no row of another shard, which may differ between replicas, if its comparison is %s', async (_, compare) => {
  const cold = await ColdShard.open(shard);
  cold.apply(txnOf(spanning([isMissing('z'), compare])));
  expect(cold.blockingReads).toEqual([recordKey(Buffer.from('a'))]);
});

it('predicts from cached records only, and loads the others for the next prediction', async () => {
  const cold = await ColdShard.open(shard, { cacheBytes: MIB });
  const txn = spanning([exists('z'), exists('b'), isMissing('a')]);
  expect(cold.machine.seemsRefuted(spanning([isMissing('c')], [del('c')]))).toBe(false);
  expect(cold.machine.seemsRefuted(txn)).toBe(false);
  await turn();
  expect(cold.machine.seemsRefuted(txn)).toBe(true);
  expect([cold.loads, cold.blockingReads]).toEqual([['b', 'a'].map((key) => recordKey(Buffer.from(key))), []]);
});
