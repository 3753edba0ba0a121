/** The commands of a purge: how large they are, and what becomes of them when another leader has been at the same slots. */
import { describe, expect, it, vi } from 'vitest';
import { Table } from '../../../src/kv/store/format/key-layout.js';
import { CorruptStateError, type KvCommand } from '../../../src/kv/store/index.js';
import { tableRows } from '../../../src/kv/store/state/slot-table.js';
import { put, token } from './support/commands.js';
import { A, BOTH, rot, shardAfter, times } from './support/few-slots.js';
import { Machine } from './support/machine.js';
import { exportAll, freeze, importPages, install, moveSlots, purge } from './support/moves.js';

const given = (...writes: readonly KvCommand[]): Promise<Machine> =>
  shardAfter(
    ...writes,
    { kind: 'begin_export', move: 7, slots: BOTH },
    { kind: 'freeze', move: 7, round: 1, slots: BOTH },
    { kind: 'delete', move: 7, slots: BOTH },
  );

/** Two records each. */
const remembered = (tag: string, count: number): KvCommand[] =>
  times(count, (i) => put(`${tag}${i}`, 'v', { idempotency: token('t', 1) }));

/** Purges all; says how many records went with each command. */
async function pieces(shard: Machine, limit: number): Promise<number[]> {
  const counts = await purge(shard, 7, BOTH, limit);
  expect(shard.machine.purged(BOTH)).toBe(true);
  return counts;
}

describe('a command of a purge', () => {
  it.each([
    [8, [8]],
    [7, [4, 4]],
    [2, [2, 2, 2, 2]],
    [1, times(8, () => 1)],
  ])('F62: takes slots together or in parts, up to %i records', async (limit, counts) => {
    expect(await pieces(await given(...remembered('{a}', 2), ...remembered('{b}', 2)), limit)).toEqual(counts);
  });

  it('F62: takes no more large values than make a megabyte', async () => {
    const large = (tag: string, count: number) => times(count, (i) => put(`${tag}${i}`, 'v'.repeat(400_000)));
    expect(await pieces(await given(...large('{a}', 2), ...large('{b}', 2)), 100)).toEqual([2, 2]);
    expect(await pieces(await given(...large('{a}', 5)), 100)).toEqual([2, 2, 1]);
  });

  it('is answered with what is left, and puts no sums back when it comes again after the next one', async () => {
    const shard = await given(...remembered('{a}', 3));
    const pass = shard.machine.scanForPurge(7, A);
    const first = (await pass.next(1))!;
    expect(await shard.run(first)).toEqual({ kind: 'purged', left: 5 });
    await shard.run((await pass.next(1))!);
    expect(await shard.run(first)).toEqual({ kind: 'purged', left: 4 });
  });

  it('F60: takes nothing of a slot that has come back with the very same records', async () => {
    const from = await shardAfter(put('{a}', 'v'), { kind: 'begin_export', move: 8, slots: A });
    const shard = await given(put('{a}', 'v'));
    const late = (await shard.machine.scanForPurge(7, A).next(9))!;
    await shard.run(late);
    await importPages(shard, 8, A, await exportAll(from, A));
    await install(shard, 8, A, await freeze(from, 8, A));
    await shard.run(late);
    expect(shard.machine.lookup(Buffer.from('{a}')).kind).toBe('found');
    expect(await shard.machine.scanForPurge(7, A).next(9)).toBeNull();
  });

  it('F60: that comes late leaves a slot its owner that has come back empty', async () => {
    const shard = await given(put('{a}', 'v'));
    const late = (await shard.machine.scanForPurge(7, A).next(9))!;
    await shard.run(late);
    await moveSlots(await shardAfter(), shard, 8, A);
    await shard.run(late);
    expect(shard.machine.servedSlots()).toEqual(A);
  });

  it('is not made of what another move has given away, but of what any import has left', async () => {
    const [from, to] = [await given(put('{a}', 'v')), await Machine.create()];
    expect(await from.machine.scanForPurge(6, A).next(9)).toBeNull();
    await importPages(to, 5, A, await exportAll(from, A));
    await to.run({ kind: 'abort_import', move: 5, slots: A });
    expect(to.machine.slotsWithLeftovers()).toEqual(A);
    expect(await pieces(to, 9)).toEqual([1]);
    expect(to.machine.slotsWithLeftovers()).toEqual([]);
  });
});

describe('a pass', () => {
  it.each([
    ['a small slot', 9, 1],
    ['a large slot for the first time', 2, 1],
    ['a large slot to remove it', 2, 3],
  ])('takes it for no damage that another purge is applied while it reads %s', async (_, limit, nth) => {
    const shard = await given(...remembered('{a}', 3));
    const other = (await shard.machine.scanForPurge(7, A).next(1))!;
    const getMany = shard.engine.getMany.bind(shard.engine);
    let reads = 0;
    vi.spyOn(shard.engine, 'getMany').mockImplementation(async (keys) => {
      if (++reads === nth) await shard.run(other);
      return getMany(keys);
    });
    expect(await shard.machine.scanForPurge(7, A).next(limit)).toBeNull();
    expect(await pieces(shard, 9)).toEqual([5]);
  });

  it('F38: finds damage in a sound record that is not the one that was counted', async () => {
    const [shard, other] = [await given(put('{a}', 'new')), await given(put('{a}', 'old'))];
    await shard.engine.write(await tableRows(other.engine, Table.Record));
    await expect(purge(shard, 7, A)).rejects.toThrow(CorruptStateError);
  });

  it.each([Table.Record, Table.Idempotency])('F38: says that a row of table %i has rotted', async (table) => {
    const shard = await given(...remembered('{a}', 1));
    await rot(shard, table, 20);
    await expect(purge(shard, 7, A)).rejects.toThrow('checksum');
  });
});
