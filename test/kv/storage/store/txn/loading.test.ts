/** Transactions load their rows in the background, so that a replica does not block on its disk. */
import { setImmediate as turn } from 'node:timers/promises';
import { beforeEach, describe, expect, it } from 'vitest';
import type { Compare } from '../../../../../src/kv/api/data/keys.ts';
import { recordKey } from '../../../../../src/kv/storage/store/format/key-layout.ts';
import { keysOf } from '../../../../../src/kv/storage/store/format/txn-keys.ts';
import type { TxnPart } from '../../../../../src/kv/storage/store/format/txn-types.ts';
import type { KvCommand } from '../../../../../src/kv/storage/store/index.ts';
import { ROWS_PER_LOAD } from '../../../../../src/kv/storage/store/state/row-queries.ts';
import { ColdShard } from '../support/cold-shard.ts';
import { del, idempotencyOf, part, put } from '../support/commands.ts';
import { times } from '../support/few-slots.ts';
import type { Machine } from '../support/machine.ts';
import {
  acquire,
  commitOf,
  exists,
  get,
  hasRevision,
  lockOf,
  MIB,
  prepareOf,
  SOLO_ID,
  shardWith,
  slotsOfKeys,
  txnOf,
  when,
} from '../support/transactions.ts';

const idempotency = idempotencyOf('t', 1);
const TXN: TxnPart = { ...when([exists('b')], [acquire('c', 'x')], [put('a', 'v')]), idempotency };
const MANY_KEYS = times(2 * ROWS_PER_LOAD + 1, (i) => `{a}${i}`);
const WIDE: TxnPart = { ...part(MANY_KEYS.map(get)), idempotency, limitsStoredBytes: true };
const BEGUN_ID = { home: 1, index: 4 };
const OUTCOME = { succeeded: true, revision: 50 };
const rowOf = (key: string): Buffer => recordKey(Buffer.from(key));

let source: Machine;

beforeEach(async () => {
  source = await shardWith(slotsOfKeys('a', 'b', 'c'));
  // A shard that opens with an idempotency record has to look up every idempotency key, until it rebuilds its filter.
  await source.run(put('b', 'v', { idempotency }));
});

const COMMANDS: [name: string, command: KvCommand, earlier: KvCommand[]][] = [
  ['a transaction', txnOf(TXN), []],
  ['a transaction without an idempotency key', txnOf({ ...TXN, idempotency: null }), []],
  ['a transaction that limits its stored bytes', txnOf({ ...TXN, limitsStoredBytes: true }), []],
  ['a wide transaction with one key on this shard', txnOf({ ...WIDE, success: [get('c')] }), []],
  ['a begin', { kind: 'txn_begin', home: 1, part: TXN }, []],
  ['a prepare', prepareOf(TXN), []],
  [
    'a decide',
    {
      kind: 'txn_decide',
      id: BEGUN_ID,
      decision: { ...OUTCOME, participants: [] },
      result: { kind: 'committed', succeeded: true, results: [], positions: [] },
    },
    [{ kind: 'txn_begin', home: 1, part: TXN }],
  ],
  ['a finish', { kind: 'txn_finish', id: SOLO_ID, commit: { ...OUTCOME, prepareIndex: 4 } }, [prepareOf(TXN)]],
  ['a lock', lockOf([null, TXN]), []],
  ['the repeat of a lock with other members', lockOf([part([del('{a}other')])]), [lockOf([TXN])]],
  ['a shared commit of one member', commitOf([TXN]), []],
  ['a shared commit', commitOf([null, part([del('b')]), TXN]), []],
];

describe.each(COMMANDS)('%s', (_, command, earlier) => {
  beforeEach(async () => {
    for (const each of earlier) await source.run(each);
  });

  it('loads its rows before it is applied', async () => {
    const shard = await ColdShard.open(source);
    expect(await shard.run(command)).toEqual(await source.run(command));
    expect(shard.loads).toContainEqual(rowOf('c'));
    expect(shard.blockingReads).toEqual([]);
  });

  it('prefetches its rows when it is appended', async () => {
    const shard = await ColdShard.open(source, { cacheBytes: MIB });
    shard.prefetch(command);
    await turn();
    shard.apply(command);
    expect(shard.blockingReads).toEqual([]);
  });
});

it.each<[string, KvCommand]>([
  ['a begin without keys', { kind: 'txn_begin', home: 1, part: { ...part([]), idempotency } }],
  ['a wide begin without keys', { kind: 'txn_begin', home: 1, part: { ...WIDE, success: [] } }],
  ['a finish of an unknown attempt', { kind: 'txn_finish', id: SOLO_ID, commit: null }],
  [
    'a decide of an unknown attempt',
    { kind: 'txn_decide', id: SOLO_ID, decision: { ...OUTCOME, participants: [] }, result: null },
  ],
  ['a lock of keys that the shard does not serve', lockOf([part([del('z')])])],
])('reads no row for %s', async (_, command) => {
  const shard = await ColdShard.open(source);
  await shard.run(command);
  expect([shard.loads, shard.blockingReads]).toEqual([[], []]);
});

it.each<[string, KvCommand]>([
  ['a wide transaction', txnOf(WIDE)],
  ['a wide transaction without an idempotency key', txnOf({ ...WIDE, idempotency: null })],
  ['a shared commit', commitOf(MANY_KEYS.map((key) => part([get(key)])))],
])('prefetches one step of the rows of %s, and loads the rest before it is applied', async (_, command) => {
  const shard = await ColdShard.open(source);
  shard.prefetch(command);
  await turn();
  expect(shard.loads).toHaveLength(ROWS_PER_LOAD);
  await shard.run(command);
  expect(shard.blockingReads).toEqual([]);
});

it('reads a record once for all comparisons of its revision', async () => {
  const readsFor = async (compare: Compare[]): Promise<number> => {
    const shard = await ColdShard.open(source);
    shard.apply(txnOf(when(compare)));
    return shard.blockingReads.length;
  };
  expect(await readsFor([exists('b'), hasRevision('b', 1), exists('b')])).toBe(await readsFor([exists('b')]));
});

it.each([
  ['a narrow part', when([exists('b')], [get('a')], [get('c')])],
  ['a wide part', { ...WIDE, idempotency: null }],
])('keeps the records of %s in memory during a read, and no longer', async (_, txn) => {
  const { machine, blockingReads } = await ColdShard.open(source);
  const keys = keysOf(txn);
  expect(await machine.withRecords(txn, () => machine.readPart(txn, keys))).toMatchObject({ kind: 'read' });
  expect(blockingReads).toEqual([]);
  machine.lookup(keys[0]!.key);
  expect(blockingReads).toHaveLength(1);
});

it.each([
  ['comparison', when([exists('a')], [get('b')])],
  ['success branch', when([exists('b')], [get('a')])],
  ['failure branch', when([exists('b')], [], [get('a')])],
])('loads the key of a %s for a read, although the other key is cached', async (_, txn) => {
  const { machine, loads } = await ColdShard.open(source, { cacheBytes: MIB });
  machine.lookup(Buffer.from('b'));
  await machine.withRecords(txn, () => {});
  expect(loads).toEqual([rowOf('a')]);
});

it('reads at once from a shard that has all rows in memory', async () => {
  expect(await source.machine.withRecords(TXN, () => 'result')).toBe('result');
});

it('loads the idempotency record to look up the result for a retry', async () => {
  const result = await source.run(txnOf(TXN));
  const { machine, blockingReads } = await ColdShard.open(source);
  expect(await machine.recordedResult(TXN, keysOf(TXN)[0]!, 0)).toEqual(result);
  expect(blockingReads).toEqual([]);
});
