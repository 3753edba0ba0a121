/** `txn_lock` and `txn_commit` on a home and a participant. */

import * as fc from 'fast-check';
import { assert, beforeEach, expect, it } from 'vitest';
import type { Compare, TxnOp } from '../../../../../src/kv/api/data/keys.ts';
import { queueKey } from '../../../../../src/kv/api/format/lease-codec.ts';
import { decodeRecord } from '../../../../../src/kv/api/format/record-codec.ts';
import { finishCommand } from '../../../../../src/kv/data/txn/finisher.ts';
import { rowChange, unfinishedWrites } from '../../../../../src/kv/storage/store/backup/unfinished-writes.ts';
import { recordKey } from '../../../../../src/kv/storage/store/format/key-layout.ts';
import { evaluationsOf } from '../../../../../src/kv/storage/store/format/vote-codec.ts';
import {
  decodeEvents,
  decodeResult,
  encodeResult,
  type KvCommand,
  LOCKED,
  type MemberParts,
  NO_SHIFT,
  split,
  type TxnPart,
} from '../../../../../src/kv/storage/store/index.ts';
import { shiftPart } from '../../../../../src/kv/storage/store/txn/members.ts';
import { LEVEL_3, LEVEL_5, LEVEL_6, slotOfKey, slotsOf, subtractSlots } from '../../../../../src/shardctrl/index.ts';
import { del, EVERYTHING, idempotencyOf, part, put } from '../support/commands.ts';
import type { Machine } from '../support/machine.ts';
import { acquire, get, recordOf, shardWith } from '../support/transactions.ts';

const id = { home: 1, index: 2, serial: 0 };
const ANCHOR = Buffer.from('a');
const HOME_SLOTS = slotsOf([slotOfKey(ANCHOR)]);
const COMMIT = { kind: 'txn_commit', traits: 0, id, term: 1, shift: NO_SHIFT, votes: [], refuted: [] } as const;

let home: Machine;
let other: Machine;

async function start(level = LEVEL_6): Promise<void> {
  [home, other] = [await shardWith(HOME_SLOTS, level), await shardWith(subtractSlots(EVERYTHING, HOME_SLOTS), level)];
}

beforeEach(() => start(LEVEL_3));

async function lock(parts: MemberParts, serial = 0, shift = NO_SHIFT) {
  const result = await other.run({ kind: 'txn_lock', id: { ...id, serial }, parts, shift, maxValueBytes: 10_000 });
  assert(result.kind === 'verdicts');
  return { kinds: result.verdicts.map(({ kind }) => kind), vote: { ...result.vote!, shard: 2 } };
}

const opsOn = (key: string): TxnOp[] => [
  get(key),
  del(key),
  put(key, '1'),
  put(key, 'text', { contentType: 'a/b', ttlMs: 1_000 }),
  put(key, '2', { condition: { kind: 'absent' } }),
  { ...put(key, '3'), expiresAtMs: 1 },
  { ...put(key, '4'), keepsExpiry: true },
  { ...del(key), kind: 'incr', by: 1n, ttlMs: 2_000 },
  { ...del(key), kind: 'touch', ttlMs: 3_000 },
  ...['x', 'y'].flatMap((lease): TxnOp[] => [
    { ...del(key), kind: 'acquire', lease, holder: '', sequence: 0, keepsPlace: false, ttlMs: 4_000 },
    { ...del(key), kind: 'release_key', lease, isLock: true },
  ]),
];
const KEYS = ['a', 'b', 'c'];
const branch = fc.tuple(...KEYS.map((key) => fc.constantFrom(...opsOn(key))));
const comparisons = KEYS.map((name) => Buffer.from(name)).flatMap((key): Compare[] => [
  { key, exists: true },
  { key, revision: 0 },
  { key, value: Buffer.from('1') },
]);
const transaction = fc
  .record({ compare: fc.subarray(comparisons, { maxLength: 1 }), success: branch, failure: branch })
  .map((txn): TxnPart => ({ ...part([]), ...txn }));

/** Drops what may differ between two ways of running the same transactions. */
const essence = (value: unknown): unknown =>
  JSON.parse(
    JSON.stringify(value, (name, field) =>
      ['revision', 'token', 'shard', 'positions', 'index'].includes(name) ? undefined : field,
    ),
  );

/** Runs each list of transactions as a shared commit, and compares the outcome with that on a single shard. */
async function expectSameAsOneByOne(commits: readonly TxnPart[][]): Promise<void> {
  const shift = { unixOffsetMs: -5, ttlMarginMs: 7 };
  const single = await shardWith(EVERYTHING, home.machine.level);
  const reported: number[] = [];
  for (const [serial, parts] of commits.entries()) {
    const { vote } = await lock(
      parts.map((txn) => split(txn, 1, ({ key }) => (ANCHOR.equals(key) ? 1 : 2))[1]!.part),
      serial,
      shift,
    );
    const outcome = await home.run({ ...COMMIT, id: { ...id, serial }, shift, parts, votes: [vote] });
    assert(outcome.kind === 'decided');
    for (const [i, result] of outcome.results.entries()) {
      expect(essence(result)).toEqual(
        essence(await single.run({ kind: 'txn', shard: 1, part: shiftPart(parts[i]!, shift) })),
      );
      if (result.kind === 'committed' && result.results[1]!.kind === 'stored')
        reported.push(result.results[1]!.revision);
    }
    await Promise.all([home.reopen(), other.reopen()]);
    const finish = finishCommand({ ...id, serial }, home.machine.txns.record({ ...id, serial })?.decision ?? null, 2);
    const writes = unfinishedWrites(other.machine.txns.allPrepared(), finish.commit ? [finish.commit] : []);
    const rowOf = async (key: Buffer) => other.engine.get(recordKey(key));
    const backedUp = await Promise.all(writes.map((write) => rowChange(write, rowOf)));
    await other.run(finish);
    await other.reopen();
    const stored = await Promise.all(writes.map(({ key }) => rowOf(key)));
    expect(backedUp.map(({ after }) => after && decodeRecord(after))).toEqual(
      stored.map((row) => row && decodeRecord(row)),
    );
    for (const name of KEYS)
      for (const key of [Buffer.from(name), queueKey(Buffer.from(name))])
        expect(essence(recordOf(name === 'a' ? home : other, key))).toEqual(essence(recordOf(single, key)));
  }
  const putsOf = ({ machine }: Machine) =>
    decodeEvents(machine.history.read(0, 1e6).events).flatMap((event) =>
      event.kind === 'put' && `${event.key}` === 'b' ? event.record : [],
    );
  expect(essence(putsOf(other))).toEqual(essence(putsOf(single)));
  const revisions = putsOf(other).map(({ revision }) => revision);
  expect(revisions).toEqual([...new Set([...revisions, ...reported])].sort((x, y) => x - y));
}

it.for([LEVEL_3, LEVEL_6])(
  'has the results, records and events of its members run one by one, at level %i',
  { tags: 'slow' },
  async (level) => {
    const commits = fc.array(fc.array(transaction, { minLength: 1 }), { maxLength: 3 });
    await fc.assert(fc.property(commits, expectSameAsOneByOne), {
      numRuns: 150,
      plugins: [fc.beforeEach(() => start(level))],
    });
  },
);

it('lets a shard evaluate every kind of operation of a member that has its keys to itself', async () => {
  await start();
  const ops = [...opsOn('b'), ...opsOn('b').toReversed()];
  await expectSameAsOneByOne(ops.map((op) => [part([get('a'), op])]));
});

it('votes with records only for the members that share a key, and with evaluations only from level 6', async () => {
  const parts = [part([put('b', 'v')]), null, part([get('c'), del('d')]), part([del('d')])];
  const voted = async (level: number) => {
    await start(level);
    const { vote } = await lock(parts);
    return [vote.records.map(([name]) => name), evaluationsOf(vote).map((each) => each?.success)];
  };
  expect(await voted(LEVEL_5)).toEqual([['b', 'c', 'd'], []]);
  const stored = { kind: 'stored', created: true, revision: 0, version: 1 };
  expect(await voted(LEVEL_6)).toEqual([
    ['c', 'd'],
    [[stored], undefined, undefined, undefined],
  ]);
});

it('passes a vote with evaluations to a peer, and into the log of a home at level 6 only', async () => {
  await start();
  const result = await other.run({
    kind: 'txn_lock',
    id,
    parts: [part([del('b')])],
    shift: NO_SHIFT,
    maxValueBytes: 100,
  });
  expect(decodeResult(encodeResult(result))).toEqual(result);
  assert(result.kind === 'verdicts');
  const commit = { ...COMMIT, parts: [part([del('a'), del('b')])], votes: [{ ...result.vote!, shard: 2 }] };
  expect(await (await shardWith(HOME_SLOTS, LEVEL_5)).run(commit)).toMatchObject({ kind: 'malformed' });
  expect(await home.run(commit)).toMatchObject({ results: [{ results: [{ shard: 's1' }, { shard: 's2' }] }] });
});

it('leaves a write to a log to a solo commit, since the records of a shared key do not show the log', async () => {
  await start();
  await other.run({ ...put('{b}log', 'entry'), kind: 'append', timeMs: 1 });
  expect((await lock([part([get('{b}log')]), part([put('{b}log', '9')])])).kinds).toEqual(['admitted', 'too_large']);
});

it.for([1, 2])('refuses a write to a held lock on another shard, with %i members', async (members) => {
  await start();
  await other.run(acquire('b', 'x') as KvCommand);
  const { vote } = await lock(Array(members).fill(part([del('b')])));
  const outcome = await home.run({ ...COMMIT, parts: Array(members).fill(part([del('a'), del('b')])), votes: [vote] });
  expect(outcome).toMatchObject({ results: Array(members).fill({ code: 'lock_held' }), decision: null });
});

it('votes with a record instead of many copies of its value', async () => {
  await start();
  await other.run(put('b', 'v'.repeat(6_000)));
  const { vote } = await lock([part([get('b'), get('b')])]);
  expect([vote.records.length, vote.evaluations]).toEqual([1, undefined]);
});

it('evaluates every kind of operation on the copy of a record as its shard does', async () => {
  const inOrder = opsOn('b').map((op) => part([get('a'), op]));
  await expectSameAsOneByOne([inOrder, inOrder.toReversed()]);
});

it('declines only the members whose keys are locked or not served, and repeats its vote', async () => {
  await lock([part([del('b')])], 1);
  const parts = ['a', 'b', 'c'].map((key) => part([del(key), del('d')]));
  const first = await lock(parts);
  expect(first.kinds).toEqual(['blocked', 'blocked', 'admitted']);
  await other.run({ kind: 'txn_finish', id: { ...id, serial: 1 }, commit: null });
  expect(await lock(parts)).toEqual({ kinds: ['deferred', 'deferred', 'admitted'], vote: first.vote });
  expect([...other.machine.txns.locks.keys()]).toEqual(['c', 'd']);
});

it('declines only the members whose keys the home has locked or does not serve', async () => {
  await home.run({ kind: 'txn_prepare', id: { home: 2, index: 1 }, part: part([del('{a}locked')]) });
  const parts = ['{a}locked', 'b', '{a}free'].map((key) => part([put('a', key), del(key)]));
  expect(await home.run({ ...COMMIT, parts })).toMatchObject({
    results: [LOCKED, { cause: 'slot_moving' }, { succeeded: true }],
  });
  expect(recordOf(home, ANCHOR)).toMatchObject({ version: 1 });
});

it('limits the values in a vote, and counts each once', async () => {
  for (const key of ['b', 'c']) await other.run(put(key, 'v'.repeat(6_000)));
  const { kinds, vote } = await lock([[get('b'), get('c')], [get('b')], [get('c')], [get('b'), del('c')]].map(part));
  expect(kinds).toEqual(['too_large', 'admitted', 'too_large', 'admitted']);
  expect(JSON.stringify(vote).length).toBeLessThan(9_000);
  const small = Array.from({ length: 20 }, (_, i) => `small${i}`);
  for (const key of small) await other.run(put(key, 'v'.repeat(500)));
  const reads = small.map((key) => part([get(key)]));
  expect((await lock(reads, 1)).kinds.slice(17)).toEqual(['admitted', 'deferred', 'deferred']);
});

it('limits the records that an entry loads, and the values that it returns', async () => {
  await other.run(put('b', 'v'.repeat(1024 * 1024)));
  expect((await lock(Array(20).fill(part([del('b')])))).kinds.indexOf('deferred')).toBe(15);
  await home.run(put('a', 'v'.repeat(1024 * 1024)));
  const outcome = await home.run({ ...COMMIT, parts: Array(3).fill(part([get('a'), get('a')])) });
  expect(outcome.kind === 'decided' && outcome.results.map(({ kind }) => kind)).toEqual([
    'committed',
    'committed',
    'deferred',
  ]);
});

it('takes no lock for a refuted member', async () => {
  const refutable = { ...part([del('c')]), compare: [{ key: Buffer.from('b'), exists: true }], hasWholeFailure: true };
  expect([(await lock([refutable])).kinds, other.machine.txns.bytes]).toEqual([['refuted'], 0]);
  expect(
    (
      await lock([
        { ...refutable, failure: [del('d')] },
        { ...refutable, hasWholeFailure: false },
      ])
    ).kinds,
  ).toEqual(['admitted', 'admitted']);
});

it('does not report a refuted member while a solo commit holds its anchor', async () => {
  const txn = { ...part([del('a')]), idempotency: idempotencyOf('t', 1) };
  await home.run({ kind: 'txn_begin', home: 1, part: txn });
  const refuted = [[0, { kind: 'committed', succeeded: false, results: [], positions: [] }]] as const;
  expect(await home.run({ ...COMMIT, parts: [txn], refuted })).toMatchObject({ results: [LOCKED] });
});
