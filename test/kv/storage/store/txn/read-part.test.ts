/** Reads of the applied state without a log entry: the parts of snapshot reads, and the results for retries. */
import { assert, beforeEach, describe, expect, it } from 'vitest';
import { ANY_REVISION } from '../../../../../src/kv/api/data/keys.ts';
import { IDEMPOTENCY_TTL_MS } from '../../../../../src/kv/storage/store/commands/idempotency.ts';
import { keysOf } from '../../../../../src/kv/storage/store/format/txn-keys.ts';
import type { TxnPart } from '../../../../../src/kv/storage/store/format/txn-types.ts';
import { del, idempotencyOf, part, put } from '../support/commands.ts';
import type { Machine } from '../support/machine.ts';
import { exists, found, get, holdLocks, incr, shardWith, slotsOfKeys, txnOf, when } from '../support/transactions.ts';

let shard: Machine;

beforeEach(async () => {
  shard = await shardWith(slotsOfKeys('a', 'b', 'c', 'd'));
});

function read(txn: TxnPart, knownRevisions?: number[]) {
  const result = shard.machine.readPart(txn, keysOf(txn), knownRevisions);
  assert(result.kind === 'read');
  return result;
}

/** Advances the shard's clock without removing the keys that expire. */
async function advance(ms: number): Promise<void> {
  shard.nowMs += ms;
  await shard.run(del('{a}unused'));
}

describe.each([
  ['a part', undefined],
  ['keys with known revisions', []],
])('a read of %s', (_, knownRevisions) => {
  const readKeys = (...keys: string[]) => read(part(keys.map(get)), knownRevisions);

  it("returns the records with the shard's clock and revision counter", async () => {
    await shard.run(put('a', 'v'));
    expect(readKeys('a', 'b')).toMatchObject({
      clockMs: shard.nowMs,
      expiresMs: 0,
      vote: { holds: true, success: [found('v'), { kind: 'missing' }], failure: [], revision: 1 },
    });
  });

  it('reports when the first key will expire, and treats a key that is due as missing', async () => {
    const ttls = { a: 300, b: 101, c: 100, d: 400, '{d}2': 0 };
    for (const [key, ttlMs] of Object.entries(ttls)) await shard.run(put(key, 'v', { ttlMs }));
    await advance(100);
    expect(readKeys(...Object.keys(ttls))).toMatchObject({
      expiresMs: shard.nowMs + 1,
      vote: {
        success: [
          { expiresInMs: 200 },
          { expiresInMs: 1 },
          { kind: 'missing' },
          { expiresInMs: 300 },
          { expiresInMs: null },
        ],
      },
    });
  });

  it('sees a locked key as of the time of its lock', async () => {
    await shard.run(put('a', 'v', { ttlMs: 100 }));
    await holdLocks(shard, 'a');
    const clockMs = shard.nowMs;
    await advance(500);
    expect(readKeys('a')).toMatchObject({
      clockMs,
      expiresMs: clockMs + 100,
      vote: { success: [{ expiresInMs: 100 }] },
    });
  });
});

it('evaluates the comparisons of a part', () => {
  expect(read(when([exists('a')], [], [get('b')])).vote).toMatchObject({
    holds: false,
    failure: [{ kind: 'missing' }],
  });
});

it('omits the values that the reader has or does not need', async () => {
  for (const key of ['a', 'b', 'c', 'd']) await shard.run(put(key, 'v'));
  const omitted = { ...found(''), omittedBytes: 1 };
  const { vote } = read(part(['a', 'b', 'c', 'd'].map(get)), [1, 1, ANY_REVISION]);
  expect(vote.success).toMatchObject([omitted, found('v'), omitted, found('v')]);
});

it('returns the result of a committed request until its record expires, by either clock', async () => {
  const txn = { ...part([incr('a')]), idempotency: idempotencyOf('t', 1) };
  const lookUp = (request: TxnPart, nowMs: number) => shard.machine.recordedResult(request, keysOf(request)[0]!, nowMs);
  expect(await lookUp(txn, shard.nowMs)).toBeNull();
  const result = await shard.run(txnOf(txn));
  const startMs = shard.nowMs;
  expect(await lookUp(txn, startMs + IDEMPOTENCY_TTL_MS - 1)).toEqual(result);
  expect(await lookUp({ ...txn, idempotency: null }, startMs)).toBeNull();
  expect(await lookUp(txn, startMs + IDEMPOTENCY_TTL_MS)).toBeNull();
  await advance(IDEMPOTENCY_TTL_MS);
  expect(await lookUp(txn, startMs)).toBeNull();
});
