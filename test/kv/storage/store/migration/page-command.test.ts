/** Tests what the source puts in a page and how the destination merges it. */
import { describe, expect, it, vi } from 'vitest';
import { CorruptStateError } from '../../../../../src/kv/api/format/corrupt-state-error.ts';
import { Table } from '../../../../../src/kv/storage/store/format/key-layout.ts';
import { encodeCommand, type KvCommand } from '../../../../../src/kv/storage/store/index.ts';
import { del, idempotencyOf, put, SWEPT_MS } from '../support/commands.ts';
import { A, B, BOTH, corruptRow, shardAfter, times } from '../support/few-slots.ts';
import { Machine } from '../support/machine.ts';
import { exportSince, freeze, importPages, install } from '../support/moves.ts';

const BEGIN: KvCommand = { kind: 'begin_export', move: 7, slots: BOTH };
const idempotentPut = (key: string): KvCommand => put(key, 'v', { idempotency: idempotencyOf('t', 1) });

describe.each([
  ['all records', null],
  ['changes', 0],
])('an export of %s', (_, since) => {
  it('reads in batches and sends each record once', async () => {
    const from = await shardAfter(BEGIN, idempotentPut('{b}'), ...times(300, (i) => idempotentPut(`{a}${i}`)));
    const range = vi.spyOn(from.engine, 'range');
    const pages = await exportSince(from, BOTH, since, 1 << 20);
    expect(pages.map(({ length }) => length)).toEqual([602]);
    expect(range.mock.calls.length).toBeLessThan(20);
    const to = await Machine.create();
    await importPages(to, 7, BOTH, pages);
    expect(to.machine.slotTotals(BOTH)).toEqual(from.machine.slotTotals(BOTH));
  });

  it('ends a page at its size limit and resumes after it', async () => {
    const from = await shardAfter(BEGIN, ...['{a}1', '{a}2', '{b}1', '{b}2'].map(idempotentPut));
    const records = (await exportSince(from, BOTH, since, 1 << 20)).flat();
    const pages = await exportSince(from, BOTH, since, Math.min(...records.map(({ length }) => length)));
    expect(pages.slice(0, 8)).toEqual(records.map((record) => [record]));
  });

  it.each([Table.Record, Table.Idempotency])('rejects a corrupt row in table %i', async (table) => {
    const from = await shardAfter(BEGIN, idempotentPut('{a}'));
    await corruptRow(from, table);
    await expect(exportSince(from, BOTH, since)).rejects.toThrow(CorruptStateError);
  });
});

it('counts a page as at least as many entries as it has records', async () => {
  const from = await shardAfter(BEGIN, ...times(300, (i) => put(`{a}${i}`, 'v')));
  const records = (await exportSince(from, BOTH, null, 1 << 20)).flat();
  const page = encodeCommand({ kind: 'page', move: 7, slots: BOTH, records }, 0);
  expect(from.machine.weigh(page)).toBeGreaterThanOrEqual(300);
});

it('skips a key that is deleted after its index row was read', async () => {
  const from = await shardAfter(put('{b}1', 'v'), put('{b}2', 'v'), put('{a}1', 'v'), put('{a}2', 'v'), BEGIN);
  const getMany = from.engine.getMany.bind(from.engine);
  vi.spyOn(from.engine, 'getMany').mockImplementationOnce(async (keys) => {
    await from.run(del('{a}1'));
    return getMany(keys);
  });
  expect((await exportSince(from, A, null)).flat()).toHaveLength(1);
});

describe('records created and removed twice during a copy', () => {
  // Pages 0 and 2 have the records, 1 and 3 their removals.
  it.each(['00', '01', '10', '02', '20', '12', '21', '132', '312'])(
    'converge for page order %s, with or without restarts',
    { tags: 'slow' },
    async (order) => {
      const from = await shardAfter(BEGIN);
      const history = [];
      for (let i = 0; i < 4; i++) {
        const note = from.machine.changeSequence;
        const write = put('{a}', 'v', { ttlMs: 1, idempotency: idempotencyOf('t', 1) });
        await from.run((await from.machine.nextExpireCommand(from.nowMs, 9)) ?? write);
        history.push({ pages: await exportSince(from, A, note), totals: from.machine.slotTotals(A) });
        from.nowMs += SWEPT_MS;
      }
      const [to, restarting] = [await Machine.create(), await Machine.create()];
      const sent = [...order].map(Number);
      for (const i of sent) {
        for (const shard of [to, restarting]) await importPages(shard, 7, A, history[i]!.pages);
        await restarting.reopen();
      }
      expect(to.machine.slotTotals(A)).toEqual(history[Math.max(...sent)]!.totals);
      expect(restarting.machine.stateHash()).toBe(to.machine.stateHash());
    },
  );
});

describe('a page', () => {
  it('has no effect on a fence or installed slots if it arrives late', async () => {
    const [from, to] = [await shardAfter(put('{a}', 'v'), BEGIN), await Machine.create()];
    const [receipt, pages] = [await freeze(from, 7, BOTH), await exportSince(from, BOTH, null)];
    await importPages(to, 7, BOTH, pages);
    await to.run({ kind: 'fence', move: 7, round: 1, slots: BOTH });
    await importPages(to, 7, BOTH, pages);
    expect(await install(to, 7, BOTH, receipt, 1)).toEqual({ kind: 'round_over' });
    await install(to, 7, BOTH, receipt, 2);
    await to.run(del('{a}'));
    await importPages(to, 7, BOTH, pages);
    expect(to.machine.lookup(Buffer.from('{a}'))).toEqual({ kind: 'missing' });
  });

  it('is rejected if it has a record of another slot', async () => {
    const [from, to] = [await shardAfter(put('{a}', 'v')), await Machine.create()];
    await expect(importPages(to, 7, B, await exportSince(from, A, null))).rejects.toThrow(/malformed.*not in the move/);
  });

  it('needs no reads for sorted keys in an empty slot', async () => {
    const [from, to] = [await shardAfter(...times(20, (i) => put(`{a}${i}`, 'v'))), await Machine.create()];
    const get = vi.spyOn(to.engine, 'get');
    await importPages(to, 7, A, await exportSince(from, A, null));
    expect(get).not.toHaveBeenCalled();
  });
});
