/** The votes, decisions and writes of a solo commit. commands.test.ts has its late and repeated messages. */
import { beforeEach, expect, it } from 'vitest';
import { MAX_TXN_RESULT_BYTES } from '../../../../../src/kv/api/limits/cluster-limits.ts';
import type { Committed, Decision, TxnId, TxnPart } from '../../../../../src/kv/storage/store/format/txn-types.ts';
import type { Commit } from '../../../../../src/kv/storage/store/index.ts';
import { slotOfKey } from '../../../../../src/shardctrl/index.ts';
import { del, idempotencyOf, part, put } from '../support/commands.ts';
import { times } from '../support/few-slots.ts';
import type { Machine } from '../support/machine.ts';
import { HANDOFF, moveSlots } from '../support/moves.ts';
import {
  commitsOf,
  exists,
  get,
  incr,
  isMissing,
  lockedKeys,
  prepareOf,
  recordOf,
  runFor,
  SOLO_ID,
  shardWith,
  slotsOfKeys,
  textOf,
  txnOf,
  when,
} from '../support/transactions.ts';

const DECISION: Decision = { succeeded: true, revision: 50, participants: [[2, 7]] };
const RESULT: Committed = { kind: 'committed', succeeded: true, results: [], positions: [[2, 7]] };
const idempotency = idempotencyOf('t', 1);

let shard: Machine;

beforeEach(async () => {
  shard = await shardWith(slotsOfKeys('a', 'b', 'c'));
});

const beginOf = (txn: TxnPart) => ({ kind: 'txn_begin', home: 1, part: txn }) as const;
const begin = (txn: TxnPart) => runFor('begun', shard, beginOf(txn));
const prepare = (txn: TxnPart) => runFor('voted', shard, prepareOf(txn));
const resolve = (id: TxnId) => runFor('resolved', shard, { kind: 'txn_resolve', id });
const finish = (commit: Commit | null) => runFor('ok', shard, { kind: 'txn_finish', id: SOLO_ID, commit });
const decide = (id: TxnId, decision = DECISION, result: Committed | null = null) =>
  runFor('resolved', shard, { kind: 'txn_decide', id, decision, result });

it('votes with the results of both branches, the revision counter and the handoff vector, and writes nothing', async () => {
  await moveSlots(await shardWith(slotsOfKeys('d')), shard, 1, slotsOfKeys('d'));
  await shard.run(put('a', 'v'));
  expect(await prepare(when([exists('a')], [del('a'), put('c', 'v')], [get('b')]))).toEqual({
    kind: 'voted',
    index: shard.index,
    handoff: [HANDOFF.freeze],
    holds: true,
    success: [
      { kind: 'deleted', revision: 0 },
      { kind: 'stored', created: true, revision: 0, version: 1 },
    ],
    failure: [{ kind: 'missing' }],
    revision: 1,
  });
  expect(textOf(shard, 'a')).toBe('v');
});

it('leaves out the success branch if a comparison is false', async () => {
  expect(await prepare(when([exists('a')], [get('a')]))).toMatchObject({ holds: false, success: null, failure: [] });
});

it('leaves out a branch whose values exceed a response', async () => {
  await shard.run(put('a', 'v'.repeat(MAX_TXN_RESULT_BYTES / 4)));
  const { success, failure } = await prepare(
    when(
      [],
      [],
      times(4, () => get('a')),
    ),
  );
  expect([success, failure === null]).toEqual([[], true]);
});

it('repeats a vote as of the time of the first prepare', async () => {
  await shard.run(put('a', 'v', { ttlMs: 100 }));
  const txn = when([exists('a')], [get('a')]);
  const first = await prepare(txn);
  expect(first.success).toMatchObject([{ expiresInMs: 100 }]);
  shard.nowMs += 500;
  expect(await prepare(txn)).toEqual(first);
});

it('tells snapshot reads about each key that it locks', async () => {
  const { recent } = shard.machine;
  const start = recent.start(shard.index);
  await prepare(when([exists('a')], [del('b')]));
  const changes = ['a', 'b', 'c'].map((key) => recent.find('locked', start, (name) => name === key, []));
  expect(changes).toEqual(['locked', 'locked', null]);
});

it.each([
  ['txn_begin', beginOf],
  ['txn_prepare', prepareOf],
])('takes no lock in %s for a replay, a reused idempotency key or a blocked key', async (_, commandOf) => {
  const txn = { ...part([incr('a')]), idempotency };
  const first = await shard.run(txnOf(txn));
  expect(await runFor('committed', shard, commandOf(txn))).toEqual(first);
  await runFor('conflict', shard, commandOf({ ...txn, idempotency: idempotencyOf('t', 2) }));
  await runFor('blocked', shard, commandOf(part([del('a'), del('z')])));
  expect(shard.machine.txns.bytes).toBe(0);
});

it('names an attempt after its entry, and votes only if the home has a part', async () => {
  expect(await begin(part([]))).toEqual({ kind: 'begun', id: { home: 1, index: shard.index }, vote: null });
  expect(await begin(part([del('a')]))).toMatchObject({ vote: { kind: 'voted', index: shard.index } });
});

it.each([true, false])("writes the home's branch as of its prepare, and unlocks: succeeded %s", async (succeeded) => {
  const { id } = await begin(when([], [put('a', 'success', { ttlMs: 100 })], [put('a', 'failure', { ttlMs: 100 })]));
  const expiresMs = shard.nowMs + 100;
  shard.nowMs += 30;
  const decision = { ...DECISION, succeeded };
  expect(await decide(id, decision)).toEqual({ kind: 'resolved', decision, wasPending: true });
  expect(recordOf(shard, 'a')).toMatchObject({ revision: 50, expiresMs });
  expect([textOf(shard, 'a'), lockedKeys(shard)]).toEqual([succeeded ? 'success' : 'failure', []]);
});

it('does not shift an expiry time, which its leader has already converted', async () => {
  const expiresAtMs = shard.nowMs + 100;
  const { index } = await prepare(part([{ ...put('a', 'v'), expiresAtMs }]));
  await finish({ prepareIndex: index, succeeded: true, revision: 50 });
  expect(recordOf(shard, 'a')).toMatchObject({ expiresMs: expiresAtMs });
});

it('stores the decision and the result for retries with the anchor', async () => {
  const txn = { ...part([incr('b'), incr('a')]), idempotency };
  const { id } = await begin(txn);
  await decide(id, DECISION, RESULT);
  expect(shard.machine.txns.record(id)).toEqual({ id, decision: DECISION, anchorSlot: slotOfKey(Buffer.from('a')) });
  expect(await shard.run(beginOf(txn))).toEqual(RESULT);
});

it('records nothing for retries if the decision has no result', async () => {
  const txn = { ...part([incr('a')]), idempotency };
  await decide((await begin(txn)).id);
  await begin(txn);
});

it('keeps the first decision, and applies it once', async () => {
  const { id } = await begin(part([incr('a')]));
  await decide(id);
  // A late duplicate has locked the home's keys again.
  await shard.run(prepareOf(part([incr('a')]), id));
  const settled = { kind: 'resolved', decision: DECISION, wasPending: false };
  expect(await decide(id, { ...DECISION, succeeded: false })).toEqual(settled);
  expect(await resolve(id)).toEqual(settled);
  expect(await resolve(id)).toEqual(settled);
  expect([textOf(shard, 'a'), lockedKeys(shard)]).toEqual(['1', []]);
});

it('aborts a pending attempt on a resolve, and reports which entry did so', async () => {
  const { id } = await begin(part([incr('a')]));
  expect(await resolve(id)).toEqual({ kind: 'resolved', decision: null, wasPending: true });
  expect(await resolve(id)).toEqual({ kind: 'resolved', decision: null, wasPending: false });
  expect([textOf(shard, 'a'), shard.machine.txns.bytes]).toEqual([null, 0]);
});

it("aborts instead of deciding if the home's part is not prepared", async () => {
  const { id } = await begin(part([]));
  expect(await decide(id)).toEqual({ kind: 'resolved', decision: null, wasPending: true });
  expect(shard.machine.txns.bytes).toBe(0);
});

it('forgets exactly the decisions that it is given', async () => {
  const ids: TxnId[] = [];
  for (const key of ['a', 'b', 'c']) ids.push((await begin(part([del(key)]))).id);
  for (const id of ids) await decide(id);
  await runFor('ok', shard, { kind: 'txn_forget', ids: ids.slice(0, 2) });
  expect(shard.machine.txns.allRecords()).toMatchObject([{ id: ids[2] }]);
});

it('finishes with the failure branch if the decision says so, although its own comparisons hold', async () => {
  const { index } = await prepare(when([isMissing('a')], [put('a', 'v')], [get('a'), put('b', 'v')]));
  await finish({ prepareIndex: index, succeeded: false, revision: 50 });
  expect([textOf(shard, 'a'), textOf(shard, 'b'), lockedKeys(shard)]).toEqual([null, 'v', []]);
});

it('only unlocks on an abort, or if the decision names a later prepare', async () => {
  for (const commit of [null, { prepareIndex: 1_000, succeeded: true, revision: 50 }]) {
    await prepare(part([incr('a')]));
    await finish(commit);
    expect([textOf(shard, 'a'), lockedKeys(shard)]).toEqual([null, []]);
  }
});

it('accepts a finish for a part that is not prepared', async () => {
  await finish({ prepareIndex: 1, succeeded: true, revision: 50 });
});

it('adds a commit to the history only if it has a manifest', async () => {
  const outcome = { succeeded: true, revision: 50 };
  await finish({ ...outcome, prepareIndex: (await prepare(part([del('a')]))).index });
  expect(commitsOf(shard)).toEqual([]);
  const manifest = { startedMs: 5, parts: [{ shard: 2, index: 7, keys: ['a'] }] };
  await finish({ ...outcome, manifest, prepareIndex: (await prepare(part([del('a')]))).index });
  const { id } = await begin(part([del('a')]));
  await decide(id, { ...DECISION, manifest });
  expect(commitsOf(shard)).toEqual([
    { ...outcome, manifest, id: SOLO_ID },
    { ...outcome, manifest, id },
  ]);
});
