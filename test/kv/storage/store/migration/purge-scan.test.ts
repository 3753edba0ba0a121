/** Tests the size of `purge` commands and races between the purges of different leaders. */
import { describe, expect, it, vi } from 'vitest';
import { CorruptStateError } from '../../../../../src/kv/api/format/corrupt-state-error.js';
import { Table } from '../../../../../src/kv/storage/store/format/key-layout.js';
import type { KvCommand } from '../../../../../src/kv/storage/store/index.js';
import { tableRows } from '../../../../../src/kv/storage/store/state/slot-table.js';
import { put, token } from '../support/commands.js';
import { A, BOTH, corruptRow, shardAfter, times } from '../support/few-slots.js';
import { Machine } from '../support/machine.js';
import { exportAll, freeze, importPages, install, moveSlots, purge } from '../support/moves.js';

const released = (...writes: readonly KvCommand[]): Promise<Machine> =>
  shardAfter(
    ...writes,
    { kind: 'begin_export', move: 7, slots: BOTH },
    { kind: 'freeze', move: 7, round: 1, slots: BOTH },
    { kind: 'delete', move: 7, slots: BOTH },
  );

/** Two records each. */
const idempotentPuts = (tag: string, count: number): KvCommand[] =>
  times(count, (i) => put(`${tag}${i}`, 'v', { idempotency: token('t', 1) }));

/** Purges everything. Returns the record count of each command. */
async function batchSizes(shard: Machine, limit: number): Promise<number[]> {
  const counts = await purge(shard, 7, BOTH, limit);
  expect(shard.machine.purged(BOTH)).toBe(true);
  return counts;
}

describe('a purge command', () => {
  it.each([
    [8, [8]],
    [7, [7, 1]],
    [2, [2, 2, 2, 2]],
    [1, times(8, () => 1)],
  ])('combines or splits slots to hold up to %i records', async (limit, counts) => {
    expect(await batchSizes(await released(...idempotentPuts('{a}', 2), ...idempotentPuts('{b}', 2)), limit)).toEqual(
      counts,
    );
  });

  it('returns the remaining count and does not restore totals on replay', async () => {
    const shard = await released(...idempotentPuts('{a}', 3));
    const pass = shard.machine.scanForPurge(7, A);
    const first = (await pass.next(1))!;
    expect(await shard.run(first)).toEqual({ kind: 'purged', left: 5 });
    await shard.run((await pass.next(1))!);
    expect(await shard.run(first)).toEqual({ kind: 'purged', left: 4 });
  });

  it('does not delete a slot that returned with identical records', async () => {
    const from = await shardAfter(put('{a}', 'v'), { kind: 'begin_export', move: 8, slots: A });
    const shard = await released(put('{a}', 'v'));
    const late = (await shard.machine.scanForPurge(7, A).next(9))!;
    await shard.run(late);
    await importPages(shard, 8, A, await exportAll(from, A));
    await install(shard, 8, A, await freeze(from, 8, A));
    await shard.run(late);
    expect(shard.machine.lookup(Buffer.from('{a}')).kind).toBe('found');
    expect(await shard.machine.scanForPurge(7, A).next(9)).toBeNull();
  });

  it('does not disown a slot that returned empty', async () => {
    const shard = await released(put('{a}', 'v'));
    const late = (await shard.machine.scanForPurge(7, A).next(9))!;
    await shard.run(late);
    await moveSlots(await shardAfter(), shard, 8, A);
    await shard.run(late);
    expect(shard.machine.servedSlots()).toEqual(A);
  });

  it('excludes slots released by another move but includes aborted imports', async () => {
    const [from, to] = [await released(put('{a}', 'v')), await Machine.create()];
    expect(await from.machine.scanForPurge(6, A).next(9)).toBeNull();
    await importPages(to, 5, A, await exportAll(from, A));
    await to.run({ kind: 'abort_import', move: 5, slots: A });
    expect(to.machine.slotsWithLeftovers()).toEqual(A);
    expect(await batchSizes(to, 9)).toEqual([1]);
    expect(to.machine.slotsWithLeftovers()).toEqual([]);
  });
});

describe('PurgeScan', () => {
  it.each([
    ['verifies', 1],
    ['lists', 2],
  ])('tolerates another purge while it %s a slot', async (_, nth) => {
    const shard = await released(...idempotentPuts('{a}', 3));
    const other = (await shard.machine.scanForPurge(7, A).next(1))!;
    const getMany = shard.engine.getMany.bind(shard.engine);
    let reads = 0;
    vi.spyOn(shard.engine, 'getMany').mockImplementation(async (keys) => {
      if (++reads === nth) await shard.run(other);
      return getMany(keys);
    });
    expect(await shard.machine.scanForPurge(7, A).next(9)).toBeNull();
    expect(await batchSizes(shard, 9)).toEqual([5]);
  });

  it('detects a valid record that does not match the digest', async () => {
    const [shard, other] = [await released(put('{a}', 'new')), await released(put('{a}', 'old'))];
    await shard.engine.write(await tableRows(other.engine, Table.Record));
    await expect(purge(shard, 7, A)).rejects.toThrow(CorruptStateError);
  });

  it.each([Table.Record, Table.Idempotency])('detects a corrupt row in table %i', async (table) => {
    const shard = await released(...idempotentPuts('{a}', 1));
    await corruptRow(shard, table, 20);
    await expect(purge(shard, 7, A)).rejects.toThrow('checksum');
  });
});
