/** `txn_commit` on the home s1, which serves `a` and `d`. The votes of s2 (`b`) and s3 (`c`) are written by hand. */
import { beforeEach, expect, it } from 'vitest';
import { leaseKey, queueKey } from '../../../../../src/kv/api/format/lease-codec.ts';
import { MAX_TXN_RESULT_BYTES } from '../../../../../src/kv/api/limits/cluster-limits.ts';
import { lockName } from '../../../../../src/kv/storage/store/format/txn-keys.ts';
import type { Committed, MemberParts, VotedRecord } from '../../../../../src/kv/storage/store/format/txn-types.ts';
import { DEFERRED, type KvCommand, NO_SHIFT, type ShardVote } from '../../../../../src/kv/storage/store/index.ts';
import { slotOfKey } from '../../../../../src/shardctrl/index.ts';
import { del, idempotencyOf, part, put } from '../support/commands.ts';
import { times } from '../support/few-slots.ts';
import type { Machine } from '../support/machine.ts';
import {
  acquire,
  commitOf,
  commitsOf,
  exists,
  found,
  get,
  hasRevision,
  incr,
  isMissing,
  kindsOf,
  recordOf,
  runFor,
  SHARED_ID,
  shardWith,
  slotsOfKeys,
  textOf,
  txnOf,
  when,
} from '../support/transactions.ts';

const idempotency = idempotencyOf('t', 1);
const REFUTED: Committed = { kind: 'committed', succeeded: false, results: [], positions: [[2, 7]] };
const VOTE_CLOCK_MS = 500_000;

let home: Machine;

beforeEach(async () => {
  home = await shardWith(slotsOfKeys('a', 'd'));
});

/** The vote of a shard that has locked the keys at the index `10 * shard`. */
const voteOf = (shard: number, records: VotedRecord[], fields: Partial<ShardVote> = {}): ShardVote => ({
  shard,
  index: 10 * shard,
  clockMs: VOTE_CLOCK_MS,
  revision: 0,
  shift: NO_SHIFT,
  handoff: [],
  records,
  ...fields,
});
const VOTES = [voteOf(2, [['b']]), voteOf(3, [['c']])];

const commit = (parts: MemberParts, fields: Partial<Extract<KvCommand, { kind: 'txn_commit' }>> = {}) =>
  runFor('decided', home, { ...commitOf(parts), votes: VOTES, ...fields });

it.each([0, 2])('has no effect in an entry of term 1 if the attempt began in term %i', async (term) => {
  expect(await commit([part([incr('a'), incr('b')]), part([incr('a')])], { term })).toEqual({
    kind: 'decided',
    results: [DEFERRED, DEFERRED],
    decision: null,
  });
  expect([textOf(home, 'a'), home.machine.txns.bytes]).toEqual([null, 0]);
});

it('runs each member on the writes of the earlier ones, with the next revision', async () => {
  const increment = part([incr('a'), incr('b')]);
  const votes = [voteOf(2, [['b', 4, 3, 0, '', 'a/b', found('10').base64]], { revision: 8 })];
  const { results } = await commit([increment, null, increment, part([get('a'), get('b')])], { votes });
  expect(results).toMatchObject([
    {
      results: [
        { value: '1', revision: 9, shard: 's1' },
        { value: '11', revision: 9, version: 4, shard: 's2' },
      ],
    },
    DEFERRED,
    {
      results: [
        { value: '2', revision: 11 },
        { value: '12', revision: 11, version: 5 },
      ],
    },
    {
      results: [
        { ...found('2'), revision: 11 },
        { ...found('12'), contentType: 'a/b', revision: 11, version: 5 },
      ],
    },
  ]);
  expect(recordOf(home, 'a')).toMatchObject({ revision: 11 });
  expect(home.machine.servedTotals().keys).toBe(1);
});

it.each([
  [[0, 1], 3],
  [[5, 1], 6],
  [[1, 5], 6],
])("starts above the home's counter of 2 and the voted counters %j", async (counters, revision) => {
  for (const key of ['a', 'd']) await home.run(put(key, 'v'));
  const votes = VOTES.map((vote, i) => ({ ...vote, revision: counters[i]! }));
  expect((await commit([part([del('a'), put('b', 'v')])], { votes })).decision).toMatchObject({ revision });
});

it('reads every field of a voted record, and counts its TTL from the clock of the vote', async () => {
  const votes = [
    voteOf(2, [['b', 4, 3, VOTE_CLOCK_MS + 100, 'x', 'a/b', found('v').base64]]),
    voteOf(3, [['c', 6, 5, 0, '', '', '']]),
  ];
  const { results } = await commit([when([hasRevision('b', 4), isMissing('a')], [get('b'), get('c')])], { votes });
  expect((results[0] as Committed).results).toEqual([
    { ...found('v'), revision: 4, version: 3, expiresInMs: 100, lease: 'x', contentType: 'a/b', shard: 's2' },
    { ...found(''), revision: 6, version: 5, expiresInMs: null, contentType: '', shard: 's3' },
  ]);
});

it("converts the expiry times of each key with the clock and the time shift of the key's shard", async () => {
  const votes = [voteOf(2, [['b']], { shift: { unixOffsetMs: 0, ttlMarginMs: 7 } })];
  const parts = [part(['a', 'b'].map((key) => put(key, 'v', { ttlMs: 100 }))), part([get('a'), get('b')])];
  const { results } = await commit(parts, { votes, shift: { unixOffsetMs: 0, ttlMarginMs: 3 } });
  expect(results[1]).toMatchObject({ results: [{ expiresInMs: 103 }, { expiresInMs: 107 }] });
});

it("shows later members all of a member's writes on one participant", async () => {
  const votes = [voteOf(2, [['b'], ['{b}2']])];
  const parts = [
    part([get('a'), put('b', 'one'), put('{b}2', 'two')]),
    when([isMissing('a')], [get('b'), get('{b}2')]),
  ];
  expect((await commit(parts, { votes })).results[1]).toMatchObject({ results: [found('one'), found('two')] });
});

it('hides a key from later members once an earlier one has deleted it or let it expire', async () => {
  const votes = [voteOf(2, [['b', 1, 1, 0, '', '', '']]), voteOf(3, [['c']])];
  const removal = part([get('a'), del('b'), { ...put('c', 'v'), expiresAtMs: 1 }]);
  const { results } = await commit([removal, part([get('a'), get('b'), get('c')])], { votes });
  expect(kindsOf((results[1] as Committed).results)).toEqual(['missing', 'missing', 'missing']);
});

it('grants a lock on a participant to one member, and keeps its queue for the next ones', async () => {
  const votes = [voteOf(2, [['b'], [lockName(queueKey(Buffer.from('b')))]])];
  const release = { ...del('b'), kind: 'release_key', lease: 'x', isLock: true } as const;
  const ops = [acquire('b', 'x'), acquire('b', 'x'), acquire('b', 'y'), release, acquire('b', 'y')];
  const { results } = await commit(
    ops.map((op) => part([get('a'), op])),
    { votes },
  );
  expect(results.map((result) => (result as Committed).results[1])).toMatchObject([
    { kind: 'granted', revision: 1 },
    { kind: 'held', token: 1 },
    { kind: 'queued', untilMs: VOTE_CLOCK_MS + 4_000 },
    { kind: 'deleted', revision: 4 },
    { kind: 'held', token: 4 },
  ]);
});

it('does not let the record of a lease expire, because only its leader ends it', async () => {
  const key = leaseKey('x');
  const votes = [voteOf(2, [[lockName(key), 1, 1, VOTE_CLOCK_MS - 1, '', '', '']])];
  const { results } = await commit([when([isMissing('a'), { key, exists: true }])], { votes });
  expect(results).toMatchObject([{ succeeded: true }]);
});

it("returns the positions of a member's own participants", async () => {
  const votes = [voteOf(2, [['b']], { handoff: [[4, 5]] }), voteOf(3, [['c']])];
  expect((await commit([part([del('a'), del('b')]), part([del('a')])], { votes })).results).toMatchObject([
    {
      positions: [
        [4, 5],
        [2, 20],
      ],
    },
    { positions: [] },
  ]);
});

it('stores the branches, the shards that write and a manifest, and adds them to the history', async () => {
  await home.run(put('a', 'text'));
  const { decision } = await commit([
    part([incr('a'), put('c', 'v')]),
    part([put('d', 'v'), put('{d}2', 'v')]),
    when([exists('b')], [put('c', 'v')], [del('a'), put('b', 'v'), get('c')]),
  ]);
  const outcome = {
    succeeded: [null, true, false],
    revision: 2,
    manifest: {
      startedMs: 0,
      parts: [
        { shard: 1, index: home.index, keys: ['d', '{d}2'], member: 1 },
        { shard: 1, index: home.index, keys: ['a'], member: 2 },
        { shard: 2, index: 20, keys: ['b'], member: 2 },
      ],
    },
  };
  expect(decision).toEqual({ ...outcome, participants: [[2, 20]] });
  expect(commitsOf(home)).toEqual([{ ...outcome, id: SHARED_ID }]);
  expect(home.machine.txns.allRecords()).toEqual([
    { id: SHARED_ID, decision, anchorSlot: slotOfKey(Buffer.from('d')) },
  ]);
});

it("stores a decision without a manifest if only one participant writes, in the anchor's slot", async () => {
  const { decision } = await commit([part([put('b', 'v'), get('a')])]);
  expect(decision).toEqual({ succeeded: [true], revision: 1, participants: [[2, 20]] });
  expect(home.machine.txns.allRecords()).toMatchObject([{ anchorSlot: slotOfKey(Buffer.from('a')) }]);
  expect(commitsOf(home)).toEqual([]);
});

it('stores a manifest if two participants write and the home does not', async () => {
  const { decision } = await commit([part([get('a'), put('b', 'v'), put('c', 'v')])]);
  expect(decision).toMatchObject({
    participants: [
      [2, 20],
      [3, 30],
    ],
    manifest: { parts: [{ shard: 2 }, { shard: 3 }] },
  });
});

it('stores no decision if only the home writes', async () => {
  expect((await commit([part([put('a', 'v'), get('b')])])).decision).toBeNull();
  expect([textOf(home, 'a'), home.machine.txns.bytes]).toEqual(['v', 0]);
});

it('declines a member whose anchor has moved to a participant', async () => {
  expect(await commit([part([put('b', 'v'), put('d', 'v')])])).toMatchObject({
    results: [{ cause: 'slot_moving' }],
    decision: null,
  });
});

it('replays the retry of an earlier member, and gives it no branch', async () => {
  const txn = { ...when([isMissing('b')], [incr('b'), incr('a')]), idempotency };
  const { results, decision } = await commit([txn, txn, { ...txn, idempotency: idempotencyOf('t', 2) }]);
  expect(results).toEqual([results[0], results[0], { kind: 'conflict' }]);
  expect([textOf(home, 'a'), decision?.succeeded]).toEqual(['1', [true, null, null]]);
  expect(await home.run(txnOf(txn))).toEqual(results[0]);
});

it('does not record the result of a member that fails', async () => {
  await home.run(put('a', 'text'));
  const txn = { ...part([incr('a')]), idempotency };
  const { results } = await commit([txn, part([del('a')]), txn]);
  expect(kindsOf(results)).toEqual(['txn_invalid', 'committed', 'committed']);
});

it('records the result of a member that another shard has refuted, without running it', async () => {
  const txn = { ...part([incr('a')]), idempotency };
  expect((await commit([null, txn], { refuted: [[1, REFUTED]] })).results).toEqual([DEFERRED, REFUTED]);
  expect([await home.run(txnOf(txn)), textOf(home, 'a')]).toEqual([REFUTED, null]);
});

it('prefers the recorded result of a request to the refutation of its retry', async () => {
  const txn = { ...part([incr('a')]), idempotency };
  const first = await home.run(txnOf(txn));
  expect((await commit([txn], { refuted: [[0, REFUTED]] })).results).toEqual([first]);
});

it('does not count the values of a refuted member towards the limit of its response', async () => {
  const base64 = Buffer.alloc(MAX_TXN_RESULT_BYTES).toString('base64');
  const read = { kind: 'found', base64, contentType: 'a/b', revision: 1, version: 1, expiresInMs: null } as const;
  const refuted = [[0, { ...REFUTED, results: [{ ...read, shard: 's2' }] }]] as const;
  const { results } = await commit([part([get('a')]), part([get('a')])], { refuted });
  expect(kindsOf(results)).toEqual(['committed', 'committed']);
});

it('defers members only after the values returned have exceeded the limit', async () => {
  await home.run(put('a', 'v'.repeat(MAX_TXN_RESULT_BYTES / 4), { contentType: '' }));
  await home.run(put('d', 'v'));
  const { results } = await commit([times(4, () => get('a')), [get('d')], [get('d')]].map(part));
  expect(kindsOf(results)).toEqual(['committed', 'committed', 'deferred']);
});
