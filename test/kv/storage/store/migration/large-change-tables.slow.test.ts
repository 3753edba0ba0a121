/** Tests that very many dirty keys and tombstones are read and deleted in batches. */
import { describe, expect, it } from 'vitest';
import { Table } from '../../../../../src/kv/storage/store/format/key-layout.ts';
import type { KvCommand } from '../../../../../src/kv/storage/store/index.ts';
import { ChangeTable } from '../../../../../src/kv/storage/store/state/change-table.ts';
import type { StateEngine } from '../../../../../src/raft/index.ts';
import { type SlotRanges, slotOfKey } from '../../../../../src/shardctrl/index.ts';
import { del, EVERYTHING, idempotencyOf, put } from '../support/commands.ts';
import { Machine } from '../support/machine.ts';
import { exportAll, exportSince, freeze, importPages, install } from '../support/moves.ts';

const SLOT = slotOfKey(Buffer.from('{a}'));
const SLOTS: SlotRanges = [[SLOT, SLOT]];
const MANY = 3_000;

async function changeRows(shard: Machine): Promise<number> {
  const rows = await shard.engine.range({ gte: Buffer.from([Table.DirtyKey]), lt: Buffer.from([Table.Tombstone + 1]) });
  return rows.length;
}

/** Creates and deletes many keys in an exporting slot. */
async function exported(): Promise<Machine> {
  const shard = await Machine.create();
  await shard.run({ kind: 'init', slots: EVERYTHING });
  for (let i = 0; i < MANY; i++) shard.apply(put(`{a}${i}`, 'v'));
  await shard.run({ kind: 'begin_export', move: 7, slots: SLOTS });
  for (let i = 0; i < MANY; i++) shard.apply(del(`{a}${i}`));
  await shard.run(put('{a}', 'v', { idempotency: idempotencyOf('t', 1) }));
  return shard;
}

/** Applies `forget` commands as the leader would. Returns the row count of each. */
async function forget(shard: Machine, limit = 256): Promise<number[]> {
  const pieces: number[] = [];
  for (
    let next = shard.machine.nextForgetCommand(limit);
    next !== null;
    next = shard.machine.nextForgetCommand(limit)
  ) {
    const before = await changeRows(shard);
    expect(await shard.run(next)).toEqual({ kind: 'ok' });
    pieces.push(before - (await changeRows(shard)));
  }
  return pieces;
}

describe('large change tables', () => {
  it.each<[string, readonly KvCommand[]]>([
    ['undone', [{ kind: 'unfreeze', move: 7, slots: SLOTS }]],
    [
      'done',
      [
        { kind: 'freeze', move: 7, round: 1, slots: SLOTS },
        { kind: 'release', move: 7, slots: SLOTS },
      ],
    ],
  ])('are deleted in batches once the move is %s', async (_, steps) => {
    const shard = await exported();
    const before = await changeRows(shard);
    expect(before).toBe(MANY + 2);
    expect(shard.machine.nextForgetCommand(1)).toBeNull();
    for (const step of steps) await shard.run(step);
    expect(before - (await changeRows(shard))).toBeLessThanOrEqual(1_000);
    expect(shard.machine.purged(SLOTS)).toBe(false);
    expect(Math.max(...(await forget(shard)))).toBe(256);
    expect(await changeRows(shard)).toBe(0);
    expect(shard.machine.purged(SLOTS)).toBe(steps.length === 2);
  });

  it('are deleted in batches on the destination, consistently across a restart', async () => {
    const [from, to, other] = [await exported(), await Machine.create(), await Machine.create()];
    const receipt = await freeze(from, 7, SLOTS);
    const pages = await exportAll(from, SLOTS, 30_000);
    for (const shard of [to, other]) {
      await importPages(shard, 7, SLOTS, pages);
      await other.reopen();
      expect(await install(shard, 7, SLOTS, receipt)).toMatchObject({ kind: 'installed' });
      expect(await changeRows(shard)).toBeGreaterThan(1_000);
    }
    for (let next = to.machine.nextForgetCommand(999); next !== null; next = to.machine.nextForgetCommand(999)) {
      for (const shard of [to, other]) await shard.run(next);
      expect(other.machine.stateHash()).toBe(to.machine.stateHash());
    }
    expect(await other.dump()).toEqual(await to.dump());
    expect(await changeRows(to)).toBe(0);
  });

  it('do not corrupt a move that starts before they are deleted', async () => {
    const [from, to] = [await exported(), await Machine.create()];
    await importPages(to, 7, SLOTS, await exportAll(from, SLOTS, 30_000));
    await to.run({ kind: 'abort_import', move: 7, slots: SLOTS });
    await from.run({ kind: 'unfreeze', move: 7, slots: SLOTS });
    expect([await changeRows(from), await changeRows(to)]).toEqual([MANY + 2, MANY]);
    const late = from.machine.nextForgetCommand(10)!;
    await from.run(put('{a}5', 'again'));
    await from.run({ kind: 'begin_export', move: 8, slots: SLOTS });
    await from.run(put('{a}6', 'again', { idempotency: idempotencyOf('t', 1) }));
    await from.run(late);
    expect(await changeRows(from)).toBe(MANY + 3);
    const receipt = await freeze(from, 8, SLOTS);
    await importPages(to, 8, SLOTS, await exportAll(from, SLOTS, 30_000));
    expect(await install(to, 8, SLOTS, receipt)).toMatchObject({ kind: 'installed', totals: { keys: 3 } });
    expect(to.machine.lookup(Buffer.from('{a}5')).kind).toBe('found');
  });

  it('do not count towards the backlog of the next move', async () => {
    const shard = await exported();
    await shard.run({ kind: 'unfreeze', move: 7, slots: SLOTS });
    await shard.run({ kind: 'begin_export', move: 8, slots: SLOTS });
    expect(await changeRows(shard)).toBe(MANY + 2);
    expect(shard.machine.changesAfter(SLOTS, 0)).toBe(0);
    await shard.run(put('{a}1', 'again'));
    await shard.run(put('{a}new', 'v'));
    expect(shard.machine.changesAfter(SLOTS, 0)).toBe(2);
    expect((await exportSince(shard, SLOTS, 0, 30_000)).flat().length).toBe(2);
  });

  it('are loaded in pages at open', async () => {
    const { engine } = await exported();
    const pages: number[] = [];
    const range: StateEngine['range'] = async (wanted) => {
      const rows = await engine.range(wanted);
      if (wanted.gte[0] === Table.DirtyKey) pages.push(rows.length);
      return rows;
    };
    const noted = new ChangeTable(Table.DirtyKey, new Uint32Array(4));
    await noted.open({ range });
    expect(noted.count(SLOT)).toBe(MANY + 2);
    expect(pages).toEqual([1_000, 1_000, 1_000, 2]);
  });

  it('are scanned once per copy', async () => {
    const shard = await exported();
    const pages = await exportSince(shard, SLOTS, 0, 1);
    expect(pages.length).toBe(MANY + 2);
    expect(pages.every((records) => records.length === 1)).toBe(true);
  });
});
