/** The log encoding of parts and of shared commits. commands.test.ts has that of the other commands. */
import { expect, it } from 'vitest';
import type { TxnOp } from '../../../../../src/kv/api/data/keys.ts';
import { levelOfCommand } from '../../../../../src/kv/storage/store/command-codec.ts';
import { Trait } from '../../../../../src/kv/storage/store/format/command-fields.ts';
import type { Committed, TxnPart } from '../../../../../src/kv/storage/store/format/txn-types.ts';
import {
  addsData,
  decodeCommand,
  decodePart,
  encodeCommand,
  encodePart,
  hasTtl,
  type KvCommand,
  type ShardVote,
  traitsOf,
} from '../../../../../src/kv/storage/store/index.ts';
import { LEVEL_3 } from '../../../../../src/shardctrl/index.ts';
import { del, idempotencyOf, part, put } from '../support/commands.ts';
import {
  commitOf,
  exists,
  get,
  hasRevision,
  hasValue,
  isMissing,
  lockOf,
  prepareOf,
  SHARED_ID,
  SOLO_ID,
  touch,
  txnOf,
  when,
} from '../support/transactions.ts';

const shift = { unixOffsetMs: -5, ttlMarginMs: 7 };
const RESULT: Committed = { kind: 'committed', succeeded: false, results: [], positions: [] };
const DECIDE = {
  kind: 'txn_decide',
  id: SOLO_ID,
  decision: { succeeded: true, revision: 1, participants: [] },
} as const;
const FULL: TxnPart = {
  ...when([exists('a'), isMissing('b'), hasRevision('c', 3), hasValue('d', 'v')], [put('e', 'v')], [get('f')]),
  startedMs: 4,
  idempotency: idempotencyOf('t', 1),
};
const VOTE: ShardVote = {
  shard: 2,
  index: 3,
  clockMs: 4,
  revision: 5,
  shift: { unixOffsetMs: 6, ttlMarginMs: 8 },
  handoff: [[9, 10]],
  records: [['a'], ['b', 11, 12, 13, 'x', 'a/b', 'dg=='], ['c', 14, 15, 0, '', '', '']],
};

const detailOf = (bytes: Buffer): string | undefined => {
  const decoded = decodeCommand(bytes);
  return 'detail' in decoded ? decoded.detail : undefined;
};

it('keeps the log encoding of shared commits and of the flags of a part stable', () => {
  const commands: KvCommand[] = [
    { ...lockOf([null, { ...FULL, hasWholeFailure: true }]), shift },
    { ...commitOf([FULL, null]), traits: 1, term: 16, shift, votes: [VOTE], refuted: [[1, RESULT]] },
    txnOf({ ...part([get('a')]), limitsStoredBytes: true }),
    { ...DECIDE, result: null },
    { kind: 'txn_finish', id: SHARED_ID, commit: null },
  ];
  for (const command of commands) expect(decodeCommand(encodeCommand(command, 0))).toEqual({ timestampMs: 0, command });
  expect(commands.map((command) => encodeCommand(command, 0).toString('hex'))).toEqual([
    '0135000000000000000005010000800000000000000040000000001027000000000000000014c00000000000001c40020000000001250000000000001040017401010101010101010101010101010101040000000100610001010062000001006301000000000000084001006402010000007601000000012000000000000000000000000000000001000000000000000000000000000000000065760100000000010066',
    '013600000000000000000101000080000000000000004000000000000000000000304000000000000014c00000000000001c40020000000105000000000000104001740101010101010101010101010101010104000000010061000101006200000100630100000000000008400100640201000000760100000001200000000000000000000000000000000100000000000000000000000000000000006576010000000001006600010000000000000000000040000000000000084000000000000010400000000000001440000000000000184000000000000020400100000000000000000022400000000000002440030000000100610000000000000000010062000000000000264000000000000028400000000000002a400100780300612f6201000000760100630000000000002c400000000000002e4000000000000000000000000000000000010000000100420000007b226b696e64223a22636f6d6d6974746564222c22737563636565646564223a66616c73652c22726573756c7473223a5b5d2c22706f736974696f6e73223a5b5d7d',
    '011900000000000000001000000000000000000000000001000000000100610000000001000000',
    '011c0000000000000000010000000000000000c0584001000000000000f03f0000000000000000',
    '011e000000000000000001000080000000000000004000000000',
  ]);
});

it.each<[string, TxnOp, number]>([
  ['a get', get('a'), 0],
  ['a delete', del('a'), 0],
  ['a put', put('a', 'v'), Trait.AddsData],
  ['a touch with a TTL', touch('a', 1), Trait.HasTtl],
  ['a touch without a TTL', touch('a', 0), 0],
  [
    'a put with an expiry time',
    { ...put('a', 'v'), expiresAtMs: 1 },
    Trait.AddsData | Trait.HasTtl | Trait.HasExpiryTime,
  ],
])('derives the traits of %s in either branch', (_, op, traits) => {
  expect([when([], [op, get('b')]), when([], [], [op])].map(traitsOf)).toEqual([traits, traits]);
});

it('gives a lock the traits of all its members, and a commit those that its leader has set', () => {
  const parts = [part([put('a', 'v')]), null, part([touch('b', 1)]), part([get('c')])];
  const commands = [lockOf(parts), lockOf([null, part([del('a')])]), { ...commitOf(parts), traits: Trait.HasTtl }];
  const traits = commands.map((command) => encodeCommand(command, 0)).map((bytes) => [addsData(bytes), hasTtl(bytes)]);
  expect(traits).toEqual([
    [true, true],
    [false, false],
    [false, true],
  ]);
});

it('needs feature level 3 for the commands of a shared commit', () => {
  expect([lockOf([]), commitOf([])].map(levelOfCommand)).toEqual([LEVEL_3, LEVEL_3]);
});

it.each<[string, KvCommand, string]>([
  ['a transaction without keys', txnOf(part([])), 'has no keys'],
  ['a prepare without keys', prepareOf(part([])), 'has no keys'],
  ['a member without keys', lockOf([part([])]), 'has no keys'],
  ['a prepare of a shared commit', prepareOf(FULL, SHARED_ID), 'lacks the id of a solo commit'],
  ['a decide of a shared commit', { ...DECIDE, id: SHARED_ID, result: null }, 'lacks the id of a solo commit'],
  ['a lock of a solo commit', { ...lockOf([FULL]), id: SOLO_ID }, 'lacks the id of a shared commit'],
  [
    'a shared commit with the id of a solo commit',
    { ...commitOf([FULL]), id: SOLO_ID },
    'lacks the id of a shared commit',
  ],
  [
    'a home that overlaps the flag of a shared id',
    { kind: 'txn_begin', home: 2 ** 31, part: FULL },
    'has an invalid home',
  ],
  [
    'a fractional clock offset',
    { ...lockOf([]), shift: { ...shift, unixOffsetMs: 0.5 } },
    'has an invalid clock offset',
  ],
])('rejects %s', (_, command, detail) => {
  expect(detailOf(encodeCommand(command, 0))).toBe(`command ${detail}`);
});

it('rejects a result that is not JSON', () => {
  const bytes = encodeCommand({ ...DECIDE, result: RESULT }, 0);
  expect(detailOf(bytes.subarray(0, -1))).toBe('command has an invalid result');
});

it('rejects an unknown kind of comparison or operation', () => {
  const compare = encodePart(when([exists('key')]));
  compare[compare.indexOf('key') + 'key'.length] = 3;
  expect(() => decodePart(compare)).toThrow('has unknown comparison 3');
  const op = encodePart(part([get('key')]));
  // The tag precedes the two bytes of the key's length.
  op[op.indexOf('key') - 3] = 255;
  expect(() => decodePart(op)).toThrow('has unknown operation 255');
});
