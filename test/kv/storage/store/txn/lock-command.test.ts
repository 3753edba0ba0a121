/** The verdicts and the vote of `txn_lock`, and the `txn_finish` that follows it. */
import { beforeEach, expect, it } from 'vitest';
import { MAX_TXN_RESULT_BYTES } from '../../../../../src/kv/api/limits/cluster-limits.ts';
import { recordKey } from '../../../../../src/kv/storage/store/format/key-layout.ts';
import type { MemberParts, TimeShift, TxnPart } from '../../../../../src/kv/storage/store/format/txn-types.ts';
import { LOCKED } from '../../../../../src/kv/storage/store/index.ts';
import { del, part, put } from '../support/commands.ts';
import type { Machine } from '../support/machine.ts';
import { HANDOFF, moveSlots } from '../support/moves.ts';
import {
  eventsOf,
  exists,
  found,
  get,
  hasRevision,
  holdLocks,
  incr,
  kindsOf,
  lockedKeys,
  lockOf,
  recordOf,
  runFor,
  SHARED_ID,
  shardWith,
  slotsOfKeys,
  textOf,
  when,
} from '../support/transactions.ts';

let shard: Machine;

beforeEach(async () => {
  shard = await shardWith(slotsOfKeys('a', 'b', 'c'));
});

async function lock(parts: MemberParts, fields: { maxValueBytes?: number; shift?: TimeShift } = {}) {
  const { verdicts, vote } = await runFor('verdicts', shard, { ...lockOf(parts), ...fields });
  return { verdicts, kinds: kindsOf(verdicts), vote: vote! };
}

const finish = (prepareIndex: number, succeeded: (boolean | null)[]) =>
  shard.run({ kind: 'txn_finish', id: SHARED_ID, commit: { prepareIndex, succeeded, revision: 50 } });

/** Stores a record whose row has this size. */
async function store(key: string, rowBytes: number): Promise<void> {
  await shard.run(put(key, ''));
  await shard.run(put(key, 'v'.repeat(rowBytes - shard.engine.get(recordKey(Buffer.from(key)))!.length)));
}

/** A member that is refuted, and then reads these keys. */
const refuted = (...keys: string[]): TxnPart => ({
  ...when([exists('{a}missing')], [], keys.map(get)),
  hasWholeFailure: true,
});

it('votes with the locked records, and includes only the values that a member reads', async () => {
  await moveSlots(await shardWith(slotsOfKeys('d')), shard, 1, slotsOfKeys('d'));
  await shard.run(put('a', 'old'));
  await shard.run(put('a', 'read', { contentType: 'a/b', ttlMs: 100 }));
  await shard.run({ ...put('b', 'not read'), lease: 'x' });
  const shift = { unixOffsetMs: -5, ttlMarginMs: 7 };
  const { kinds, vote } = await lock([part([del('b'), get('c')]), null, part([del('b'), get('a')])], { shift });
  expect(kinds).toEqual(['admitted', 'deferred', 'admitted']);
  expect(vote).toEqual({
    index: shard.index,
    clockMs: shard.nowMs,
    shift,
    revision: 3,
    handoff: [HANDOFF.freeze],
    records: [['a', 2, 2, shard.nowMs + 100, '', 'a/b', found('read').base64], ['b', 3, 1, 0, 'x', '', ''], ['c']],
  });
});

it('repeats its vote with the clock, the time shift and the members of the first entry', async () => {
  await shard.run(put('a', 'v', { ttlMs: 100 }));
  const first = await lock([part([get('a')]), null], { shift: { unixOffsetMs: -5, ttlMarginMs: 7 } });
  shard.nowMs += 500;
  expect(await lock([null, part([get('b')])], { shift: { unixOffsetMs: 1, ttlMarginMs: 2 } })).toEqual(first);
  expect(lockedKeys(shard)).toEqual(['a']);
});

it('removes an expired key before it locks it, and votes with the revision of that removal', async () => {
  await shard.run(put('a', 'v', { ttlMs: 100 }));
  shard.nowMs += 100;
  expect((await lock([part([get('a')])])).vote).toMatchObject({ revision: 2, records: [['a']] });
  expect(kindsOf(eventsOf(shard))).toEqual(['put', 'expire']);
});

it('tells snapshot reads about the keys of the admitted members', async () => {
  const { recent } = shard.machine;
  const start = recent.start(shard.index);
  await lock([part([del('a'), del('b')]), part([del('c'), del('z')])]);
  const changes = ['a', 'b', 'c'].map((key) => recent.find('locked', start, (name) => name === key, []));
  expect(changes).toEqual(['locked', 'locked', null]);
});

it('fills a vote up to its limit, and defers a member that takes at most a sixteenth of it', async () => {
  await store('a', 1_500);
  for (const key of ['b', '{b}2']) await store(key, 100);
  await store('c', 101);
  const members = ['a', 'b', '{b}2', '{b}2', 'c', 'a'].map((key) => part([get(key)]));
  const { kinds } = await lock(members, { maxValueBytes: 1_600 });
  expect(kinds).toEqual(['admitted', 'admitted', 'deferred', 'deferred', 'too_large', 'admitted']);
});

it('charges each value of a member once, however many later members read it', async () => {
  for (const key of ['a', 'b']) await store(key, 5_000);
  const members = [[get('a'), get('b')], [get('a')], [get('b')]].map(part);
  expect((await lock([...members, refuted()])).kinds).toEqual(['admitted', 'admitted', 'admitted', 'refuted']);
});

it('charges neither a blocked member nor a value that is only overwritten', async () => {
  for (const key of ['a', 'b']) await store(key, 6_000);
  const members = [[get('b'), del('z')], [put('b', 'v')], [get('a')], [get('b')]].map(part);
  expect((await lock(members)).kinds).toEqual(['blocked', 'admitted', 'admitted', 'too_large']);
});

it('returns the reads of a refuted member, and charges them to the vote', async () => {
  await shard.run(put('a', 'v'.repeat(3_000)));
  const { kinds, verdicts } = await lock([refuted('a', 'a'), refuted('a', 'a')]);
  expect(kinds).toEqual(['refuted', 'too_large']);
  const read = found('v'.repeat(3_000));
  expect(verdicts[0]).toMatchObject({ vote: { holds: false, success: null, failure: [read, read] } });
});

it('refutes a member whose reads exceed a response without returning them', async () => {
  await shard.run(put('a', 'v'.repeat(MAX_TXN_RESULT_BYTES / 4)));
  const { verdicts } = await lock([refuted('a', 'a', 'a', 'a'), part([get('a')])], { maxValueBytes: 0 });
  expect(verdicts).toMatchObject([{ vote: { failure: null } }, { kind: 'too_large' }]);
});

it('does not refute a member that compares a locked key with revision 0', async () => {
  await shard.run(put('a', 'v'));
  await holdLocks(shard, 'a');
  expect((await lock([{ ...when([hasRevision('a', 0)]), hasWholeFailure: true }])).verdicts).toMatchObject([LOCKED]);
});

it('finishes each member with its own branch and revision, and skips those without a part or a branch', async () => {
  const member = (name: string) => when([], [put('a', `${name} succeeded`)], [put('a', `${name} failed`)]);
  const { vote } = await lock([member('first'), null, member('third'), member('fourth')]);
  await finish(vote.index, [true, true, null, false]);
  expect(eventsOf(shard)).toMatchObject([
    { record: { value: Buffer.from('first succeeded'), revision: 50 } },
    { record: { value: Buffer.from('fourth failed'), revision: 53 } },
  ]);
  expect(shard.machine.txns.bytes).toBe(0);
});

it('writes nothing for a declined member, whatever the decision says', async () => {
  const { vote } = await lock([part([incr('a')]), part([incr('b'), incr('z')])]);
  await finish(vote.index, [true, true]);
  expect([textOf(shard, 'a'), textOf(shard, 'b')]).toEqual(['1', null]);
});

it('finishes with the clock and the time shift of the vote', async () => {
  const ops = [put('a', 'v', { ttlMs: 100 }), { ...put('b', 'v'), expiresAtMs: shard.nowMs + 200 }];
  const { vote } = await lock([part(ops)], { shift: { unixOffsetMs: -5, ttlMarginMs: 7 } });
  shard.nowMs += 30;
  await finish(vote.index, [true]);
  expect(['a', 'b'].map((key) => recordOf(shard, key)!.expiresMs - vote.clockMs)).toEqual([107, 205]);
});
