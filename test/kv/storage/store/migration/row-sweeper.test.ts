/** Tests that unowned rows are invisible, and that deleting them is safe at any time and across restarts. */
import { describe, expect, it, vi } from 'vitest';
import { slotIndexKey, slotOfRow, Table, tableStart } from '../../../../../src/kv/storage/store/format/key-layout.ts';
import type { KvCommand } from '../../../../../src/kv/storage/store/index.ts';
import { tableRows } from '../../../../../src/kv/storage/store/state/slot-table.ts';
import { containsSlot, type SlotRanges } from '../../../../../src/shardctrl/index.ts';
import { scanReport } from '../support/checkpoints.ts';
import { del, idempotencyOf, put } from '../support/commands.ts';
import { A, B, BOTH, shardAfter, times } from '../support/few-slots.ts';
import { Machine } from '../support/machine.ts';
import { moveSlots } from '../support/moves.ts';

const ROWS_PER_PUT = 4;

const puts = (tag: string, count: number): KvCommand[] =>
  times(count, (i) => put(`${tag}${i}`, 'v', { ttlMs: 1_000, idempotency: idempotencyOf('t', 1) }));

const release = (slots: SlotRanges, move = 7): KvCommand[] => [
  { kind: 'begin_export', move, slots },
  { kind: 'freeze', move, round: 1, slots },
  { kind: 'release', move, slots },
];

/** A shard that has released three keys of `A` and keeps `kept` keys of `B`. */
const released = (kept = 3): Promise<Machine> => shardAfter(...puts('{a}', 3), ...puts('{b}', kept), ...release(A));

async function storedRows({ engine }: Machine, slots: SlotRanges): Promise<number> {
  const rows = await engine.range({ gte: tableStart(Table.Record), lt: tableStart(Table.DirtyKey) });
  return rows.filter(({ key }) => containsSlot(slots, slotOfRow(key)!)).length;
}

describe('unowned rows', () => {
  it('are hidden from reads, lists, expiry, totals and verification', async () => {
    const shard = await released(0);
    const { machine } = shard;
    const everything = { start: Buffer.alloc(0), end: null, limit: 9, maxBytes: 999, keysOnly: false };
    expect(await storedRows(shard, A)).toBe(3 * ROWS_PER_PUT);
    expect(machine.lookup(Buffer.from('{a}0')).kind).toBe('not_serving');
    expect((await machine.listPage(everything)).items).toEqual([]);
    expect(await machine.nextExpireCommand(2 * shard.nowMs, 9)).toBeNull();
    expect(machine.purged(A)).toBe(true);
    expect((await scanReport(shard, { records: true, gone: A })).findings).toEqual([]);
  });

  it('are reported by verification if they outlast their marker', async () => {
    const shard = await released(0);
    const records = await tableRows(shard.engine, Table.Record);
    await shard.sweep();
    await shard.engine.write(records);
    const { findings } = await scanReport(shard, { records: true, gone: A });
    expect(findings.map(({ kind }) => kind)).toContain('remains');
  });

  it('are deleted in a few bounded writes, however small the pages are', async () => {
    const shard = await shardAfter(...puts('{a}', 600), ...release(A));
    const { sweeper, unowned } = shard.machine;
    await sweeper.step({ rows: 32, bytes: 1e6 });
    const write = vi.spyOn(shard.engine, 'write');
    while (unowned.phase === 'deleting') await sweeper.step({ rows: 32, bytes: 1e6 });
    expect([write.mock.calls.length, await storedRows(shard, A)]).toEqual([2, 0]);
  });

  it('are left out of a snapshot, which has the same hash', async () => {
    const shard = await released();
    const copy = await Machine.restoredFrom(shard);
    expect([await storedRows(copy, A), await storedRows(copy, B)]).toEqual([0, 3 * ROWS_PER_PUT]);
    expect([copy.machine.unowned.phase, copy.machine.stateHash()]).toEqual([null, shard.machine.stateHash()]);
  });
});

describe('RowSweeper', () => {
  it('deletes exactly the unowned rows without reading records, despite restarts', async () => {
    const shard = await released();
    const before = await shard.dump();
    for (let steps = 1; shard.machine.unowned.phase === 'deleting'; steps++) {
      const range = vi.spyOn(shard.engine, 'range');
      await shard.sweep(steps);
      expect(range.mock.calls.some(([{ gte }]) => gte[0] === Table.Record)).toBe(false);
      await shard.reopen();
    }
    expect(await storedRows(shard, A)).toBe(0);
    expect(await shard.dump()).toEqual(before);
  });

  it('makes another pass for slots that are released during one', async () => {
    const shard = await released();
    await shard.sweep(4);
    for (const command of release(B, 8)) shard.apply(command);
    await shard.sweep();
    expect(await storedRows(shard, BOTH)).toBe(0);
  });

  it('keeps a live record that a corrupt index row names', async () => {
    const shard = await released();
    await shard.engine.write([{ key: slotIndexKey(A[0]![0], Buffer.from('{b}0')), value: Buffer.alloc(0) }]);
    await shard.sweep();
    expect(await storedRows(shard, B)).toBe(3 * ROWS_PER_PUT);
  });

  it('remembers a compaction until it has covered all deletions', async () => {
    const shard = await released();
    const phaseAfter = async (compact: () => Promise<boolean>) => {
      await shard.machine.sweeper.compactWith(compact);
      await shard.reopen();
      return shard.machine.unowned.phase;
    };
    const overtaken = async (): Promise<boolean> => {
      for (const command of release(B, 8)) await shard.run(command);
      await shard.sweep();
      return true;
    };
    await shard.sweep();
    expect(await phaseAfter(async () => false)).toBe('compacting');
    expect(await phaseAfter(overtaken)).toBe('compacting');
    expect(await phaseAfter(async () => true)).toBeNull();
  });
});

describe('a slot that returns', () => {
  it.each([0, 1, 4])('keeps its new records and none of the old, after %i steps of cleanup', async (steps) => {
    const [shard, other] = [await shardAfter(...puts('{a}', 3)), await Machine.create()];
    await moveSlots(shard, other, 7, A);
    await other.run(del('{a}2'));
    await shard.sweep(steps);
    await moveSlots(other, shard, 8, A);
    await shard.run({ kind: 'release', move: 7, slots: A });
    await shard.sweep();
    expect(times(3, (i) => shard.machine.lookup(Buffer.from(`{a}${i}`)).kind)).toEqual(['found', 'found', 'missing']);
    expect((await scanReport(shard)).findings).toEqual([]);
  });

  it('is empty if a recovery assigns it', async () => {
    const shard = await released();
    await shard.run({ kind: 'reassign', move: 9, revision: 0, forced: false, slots: A });
    expect(shard.machine.lookup(Buffer.from('{a}0')).kind).toBe('missing');
    await shard.sweep();
    expect(await storedRows(shard, BOTH)).toBe(0);
  });

  it('does not make the replica wait for a late page', async () => {
    const shard = await released();
    expect(await shard.run({ kind: 'page', move: 6, slots: A, records: [] })).toEqual({ kind: 'stale' });
    expect(await storedRows(shard, A)).toBe(3 * ROWS_PER_PUT);
  });

  it('stops a replica that skipped the deletion', async () => {
    const shard = await released();
    expect(() => shard.apply({ kind: 'page', move: 8, slots: A, records: [] })).toThrow('before its unowned rows');
  });
});
