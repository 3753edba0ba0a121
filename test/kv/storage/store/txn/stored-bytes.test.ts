/** The limits on the size of the records that one entry or one read loads. */
import { assert, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { ANY_REVISION } from '../../../../../src/kv/api/data/keys.ts';
import { encodeRecord } from '../../../../../src/kv/api/format/record-codec.ts';
import { MAX_TXN_RESULT_BYTES, MAX_TXN_STORED_BYTES } from '../../../../../src/kv/api/limits/cluster-limits.ts';
import { recordKey } from '../../../../../src/kv/storage/store/format/key-layout.ts';
import { keysOf, lockKey } from '../../../../../src/kv/storage/store/format/txn-keys.ts';
import type { TxnPart } from '../../../../../src/kv/storage/store/format/txn-types.ts';
import type { KvCommand } from '../../../../../src/kv/storage/store/index.ts';
import { definitionOf } from '../../../../../src/kv/storage/store/registry.ts';
import { ROWS_PER_LOAD } from '../../../../../src/kv/storage/store/state/row-queries.ts';
import { nameOf } from '../../../../../src/raft/sorted-rows.ts';
import { slotOfKey } from '../../../../../src/shardctrl/index.ts';
import { ColdShard } from '../support/cold-shard.ts';
import { part } from '../support/commands.ts';
import { times } from '../support/few-slots.ts';
import {
  commitOf,
  exists,
  kindsOf,
  lockOf,
  MIB,
  prepareOf,
  shardWith,
  slotsOfKeys,
  txnOf,
  when,
} from '../support/transactions.ts';

/** Keys whose rows have 1 MiB each, and together reach the limit of a wide transaction. */
const LARGE = times(MAX_TXN_STORED_BYTES / MIB, (i) => `{a}large${i}`);
/** Sorts after the large keys. Its value is just large enough to make up for the headers of their rows. */
const SMALL = '{a}small';
/** Missing keys that sort after all others. */
const MISSING = times(2 * ROWS_PER_LOAD, (i) => `{a}void${i}`);
/** A missing key that sorts before all others. */
const ABSENT = '{a}absent';
const TOO_MUCH_STORED = {
  kind: 'txn_invalid',
  code: 'value_too_large',
  detail: expect.stringContaining(`the keys hold more than ${MAX_TXN_STORED_BYTES} bytes on one shard`),
};

const encode = (name: string, value: Buffer): Buffer => {
  const key = Buffer.from(name);
  return encodeRecord(key, { slot: slotOfKey(key), contentType: '', revision: 1, version: 1, expiresMs: 0 }, value);
};
const HEADER_BYTES = encode(SMALL, Buffer.alloc(0)).length;
const extraRows = new Map<string, Buffer>();

let shard: ColdShard;

beforeAll(() => {
  const add = (key: string, value: Buffer) => extraRows.set(nameOf(recordKey(Buffer.from(key))), encode(key, value));
  const value = Buffer.alloc(MIB - HEADER_BYTES);
  for (const key of LARGE) add(key, value);
  add(SMALL, Buffer.alloc(LARGE.length * HEADER_BYTES));
  add('{a}tiny', Buffer.alloc(1));
  add('{a}response', Buffer.alloc(MAX_TXN_RESULT_BYTES));
  add('{a}huge', Buffer.alloc(MAX_TXN_RESULT_BYTES + 1));
  // Workers are reused for other test files.
  return () => extraRows.clear();
});

beforeEach(async () => {
  shard = await ColdShard.open(await shardWith(slotsOfKeys('a')), { extraRows });
});

/** Names the keys without reading their values. */
const naming = (keys: string[]): TxnPart => when(keys.map(exists));
const wide = (keys: string[]): TxnPart => ({ ...naming(keys), limitsStoredBytes: true });
const readKeys = (keys: string[], knownRevisions: number[]) =>
  shard.machine.readPart(
    part([]),
    keys.map((key) => lockKey(Buffer.from(key))),
    knownRevisions,
  );

describe('a wide transaction', () => {
  it.each<[string, (txn: TxnPart) => KvCommand]>([
    ['txn', txnOf],
    ['txn_begin', (txn) => ({ kind: 'txn_begin', home: 1, part: txn })],
    ['txn_prepare', prepareOf],
  ])('is rejected by %s above the limit, without a lock', async (_, commandOf) => {
    const command = commandOf(wide([...LARGE, SMALL]));
    expect(await shard.run(command)).toEqual(TOO_MUCH_STORED);
    expect(definitionOf(command).results).toContain('txn_invalid');
    expect(shard.machine.txns.bytes).toBe(0);
  });

  it('may reach the limit, which does not apply to an internal transaction', async () => {
    for (const txn of [wide(LARGE), naming([...LARGE, SMALL])])
      expect(await shard.run(txnOf(txn))).toMatchObject({ succeeded: true });
  });

  it('stops loading after the step that exceeds the limit', async () => {
    await shard.run(txnOf(wide([...MISSING, ...LARGE, SMALL])));
    expect(shard.loads).toHaveLength(2 * ROWS_PER_LOAD);
  });

  it('has the same limit if it only reads', () => {
    const read = (txn: TxnPart) => shard.machine.readPart(txn, keysOf(txn));
    expect(read(wide([ABSENT, ...LARGE, SMALL]))).toEqual(TOO_MUCH_STORED);
    expect(kindsOf([wide([...LARGE, ...MISSING]), naming([...LARGE, SMALL])].map(read))).toEqual(['read', 'read']);
  });
});

describe('a read with known revisions', () => {
  const readWithoutValues = (keys: string[]) =>
    readKeys(
      keys,
      keys.map(() => ANY_REVISION),
    );

  it('limits the omitted values only if it is wide', () => {
    expect(readWithoutValues([ABSENT, ...LARGE, SMALL]).kind).toBe('read');
    expect(readWithoutValues([ABSENT, ...LARGE, SMALL, '{a}tiny'])).toEqual(TOO_MUCH_STORED);
    expect(readWithoutValues([...LARGE.slice(1), '{a}huge']).kind).toBe('read');
  });

  it('returns values up to the limit of a response', () => {
    const result = readKeys([ABSENT, '{a}response', ABSENT], []);
    expect(result.kind === 'read' && kindsOf(result.vote.success!)).toEqual(['missing', 'found', 'missing']);
  });

  it('stops reading and returns no values above that limit', () => {
    const result = readKeys(['{a}response', '{a}tiny', SMALL], []);
    expect(result.kind === 'read' && result.vote.success === null).toBe(true);
    expect(shard.blockingReads).toHaveLength(2);
  });

  it('returns no values if the second of two keys exceeds that limit', () => {
    const result = readKeys([ABSENT, '{a}huge'], []);
    expect(result.kind === 'read' && result.vote.success === null).toBe(true);
  });

  it('returns a single value of any size', () => {
    const result = readKeys(['{a}huge'], []);
    expect(result.kind === 'read' && kindsOf(result.vote.success!)).toEqual(['found']);
  });
});

describe.each([
  ['txn_lock', lockOf, 'admitted'],
  ['txn_commit', commitOf, 'committed'],
])('%s', (_, commandOf, accepted) => {
  /** These keys reach the limit of an entry. */
  const FULL = LARGE.slice(0, 16);

  async function outcomesOf(...members: string[][]): Promise<string[]> {
    const result = await shard.run(commandOf(members.map(naming)));
    assert(result.kind === 'verdicts' || result.kind === 'decided');
    return kindsOf(result.kind === 'verdicts' ? result.verdicts : result.results);
  }

  it('accepts members up to the limit, and defers all others', async () => {
    expect(await outcomesOf(FULL, MISSING, [SMALL], MISSING)).toEqual([accepted, accepted, 'deferred', 'deferred']);
  });

  it('sends the first member with records to a solo commit if it exceeds the limit', async () => {
    expect(await outcomesOf(MISSING, [...FULL, SMALL], [SMALL])).toEqual([accepted, 'too_large', 'deferred']);
  });

  it('stops loading after the step that exceeds the limit', async () => {
    await outcomesOf(LARGE);
    expect(shard.loads).toHaveLength(ROWS_PER_LOAD);
  });

  it('loads every row that it reads up to the limit', async () => {
    await outcomesOf(FULL.slice(1), MISSING);
    expect(shard.blockingReads).toEqual([]);
  });

  it('reads no row after the one that exceeds the limit', () => {
    shard.apply(commandOf([naming(LARGE)]));
    expect(shard.blockingReads).toHaveLength(FULL.length + 1);
  });
});
