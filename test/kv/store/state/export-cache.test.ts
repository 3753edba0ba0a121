/** Tests that a purge uses the export cache only while it is valid. */
import { describe, expect, it, vi } from 'vitest';
import { slotIndexKey } from '../../../../src/kv/store/format/key-layout.js';
import { encodeRecord } from '../../../../src/kv/store/format/record-codec.js';
import { type KvCommand, PURGE_RECORDS } from '../../../../src/kv/store/index.js';
import { ExportCache } from '../../../../src/kv/store/state/export-cache.js';
import { addKey, emptyBatch } from '../../../../src/kv/store/state/purge-batch.js';
import { del, put, token } from '../support/commands.js';
import { A, BOTH, shardAfter, times } from '../support/few-slots.js';
import type { Machine } from '../support/machine.js';
import { exportSince, freeze, purge } from '../support/moves.js';

/** Returns puts with a TTL and an idempotency key. */
const written = (tag: string, count: number): KvCommand[] =>
  times(count, (i) => put(`${tag}${i}`, 'v', { ttlMs: 3_600_000, idempotency: token('t', 1) }));

async function copied(...writes: readonly KvCommand[]): Promise<Machine> {
  const shard = await shardAfter(...writes, { kind: 'begin_export', move: 7, slots: BOTH });
  await exportSince(shard, BOTH, null);
  return shard;
}

/** Releases and purges the slots. Returns the keys that were read and the record count of each command. */
async function purged(shard: Machine, limit = PURGE_RECORDS): Promise<{ read: string[]; pieces: number[] }> {
  await freeze(shard, 7, BOTH);
  await shard.run({ kind: 'delete', move: 7, slots: BOTH });
  const getMany = vi.spyOn(shard.engine, 'getMany');
  const pieces = await purge(shard, 7, BOTH, limit);
  expect(shard.machine.purged(BOTH)).toBe(true);
  expect((await shard.dump()).filter((row) => /^1[0-4]/.test(row))).toEqual([]);
  const read = getMany.mock.calls.flatMap(([keys]) => keys.map((key) => Buffer.from(key).toString('utf8', 1)));
  return { read: [...new Set(read)], pieces };
}

describe('a purge after a copy', () => {
  it('reads no records', async () => {
    expect(await purged(await copied(...written('{a}', 3), ...written('{b}', 2)))).toEqual({ read: [], pieces: [10] });
  });

  it('reads no records of a slot that needs several commands', async () => {
    expect(await purged(await copied(...written('{a}', 300)))).toEqual({ read: [], pieces: [256, 256, 88] });
  });

  it('reads no records after a restarted copy', async () => {
    const shard = await copied(...written('{a}', 3));
    await exportSince(shard, BOTH, null);
    expect((await purged(shard)).read).toEqual([]);
  });

  it.each([
    ['an added key', put('{a}2', 'v'), ['{a}0', '{a}1', '{a}2']],
    ['a deleted key', del('{a}0'), ['{a}1']],
    ['a changed expiry', put('{a}0', 'v', { ttlMs: 7_200_000 }), ['{a}0', '{a}1']],
  ])('rereads only the slot with %s', async (_, write, read) => {
    const shard = await copied(...written('{a}', 2), ...written('{b}', 2));
    await shard.run(write);
    expect((await purged(shard)).read).toEqual(read);
  });

  it('detects an index row without a record', async () => {
    const shard = await shardAfter(...written('{a}', 2), { kind: 'begin_export', move: 7, slots: BOTH });
    await shard.engine.write([{ key: slotIndexKey(A[0]![0], Buffer.from('{a}')), value: Buffer.alloc(0) }]);
    await exportSince(shard, BOTH, null);
    await expect(purged(shard)).rejects.toThrow('has no record');
  });

  it('respects a limit below the cached batch size', async () => {
    expect((await purged(await copied(...written('{a}', 2)), 3)).pieces).toEqual([2, 2]);
  });

  it('skips the rest of a large slot that another leader is purging', async () => {
    const shard = await copied(...written('{a}', 300));
    await freeze(shard, 7, BOTH);
    await shard.run({ kind: 'delete', move: 7, slots: BOTH });
    const pass = shard.machine.scanForPurge(7, A);
    await shard.run((await pass.next(PURGE_RECORDS))!);
    await shard.run((await shard.machine.scanForPurge(7, A).next(1))!);
    expect(await pass.next(PURGE_RECORDS)).toBeNull();
  });

  it('does not use records cached by an aborted move', async () => {
    const shard = await shardAfter(...written('{a}', 1), { kind: 'begin_export', move: 6, slots: BOTH });
    await exportSince(shard, BOTH, null);
    await shard.run({ kind: 'unfreeze', move: 6, slots: BOTH });
    await shard.run({ kind: 'begin_export', move: 7, slots: BOTH });
    expect((await purged(shard)).read).toEqual(['{a}0']);
  });
});

describe('ExportCache', () => {
  it('is bounded and frees the entries it returns', () => {
    const key = Buffer.alloc(1_000, 'k');
    const row = encodeRecord(key, { slot: 1, contentType: 'text/plain', revision: 1, version: 1, expiresMs: 0 }, key);
    const exported = new ExportCache();
    const isKnown = (slot: number, count: number): boolean => {
      const all = emptyBatch();
      for (let i = 0; i < count; i++) {
        exported.key(slot, key, row);
        addKey(all, key, row);
      }
      return exported.take(slot, all.totals) !== null;
    };
    expect([isKnown(1, 20_000), isKnown(2, 10_000), isKnown(3, 10_000)]).toEqual([false, true, true]);
  });
});
