/** Pages of a copy, record by record: what the source puts into them, and which one wins at the destination. */
import { describe, expect, it, vi } from 'vitest';
import { Table } from '../../../src/kv/store/format/key-layout.js';
import { CorruptStateError, IDEMPOTENCY_TTL_MS, type KvCommand } from '../../../src/kv/store/index.js';
import { del, put, token } from './support/commands.js';
import { A, B, BOTH, rot, shardAfter, times } from './support/few-slots.js';
import { Machine } from './support/machine.js';
import { exportSince, freeze, importPages, install } from './support/moves.js';

const BEGIN: KvCommand = { kind: 'begin_export', move: 7, slots: BOTH };
const remembered = (key: string): KvCommand => put(key, 'v', { idempotency: token('t', 1) });

describe.each([
  ['all records', null],
  ['changes', 0],
])('an export of %s', (_, since) => {
  it('has each of hundreds once, in one page where that has room, and reads many at a time', async () => {
    const from = await shardAfter(BEGIN, remembered('{b}'), ...times(300, (i) => remembered(`{a}${i}`)));
    const range = vi.spyOn(from.engine, 'range');
    const pages = await exportSince(from, BOTH, since, 1 << 20);
    expect(pages.map(({ length }) => length)).toEqual([602]);
    expect(range.mock.calls.length).toBeLessThan(20);
    const to = await Machine.create();
    await importPages(to, 7, BOTH, pages);
    expect(to.machine.slotTotals(BOTH)).toEqual(from.machine.slotTotals(BOTH));
  });

  it('ends a page with the record that reaches its size, and goes on behind it', async () => {
    const from = await shardAfter(BEGIN, ...['{a}1', '{a}2', '{b}1', '{b}2'].map(remembered));
    const records = (await exportSince(from, BOTH, since, 1 << 20)).flat();
    const pages = await exportSince(from, BOTH, since, Math.min(...records.map(({ length }) => length)));
    expect(pages.slice(0, 8)).toEqual(records.map((record) => [record]));
  });

  it.each([Table.Record, Table.Idempotency])('F38: sends no row of table %i that has rotted', async (table) => {
    const from = await shardAfter(BEGIN, remembered('{a}'));
    await rot(from, table);
    await expect(exportSince(from, BOTH, since)).rejects.toThrow(CorruptStateError);
  });
});

it('an export passes over a key that is deleted while it reads', async () => {
  const from = await shardAfter(put('{a}1', 'v'), put('{a}2', 'v'), BEGIN);
  const getMany = from.engine.getMany.bind(from.engine);
  vi.spyOn(from.engine, 'getMany').mockImplementationOnce(async (keys) => {
    await from.run(del('{a}1'));
    return getMany(keys);
  });
  expect((await exportSince(from, A, null)).flat()).toHaveLength(1);
});

describe('a key and its idempotency record that come and go twice while they are copied', () => {
  // Pages 0 and 2 have the records, 1 and 3 their removals.
  it.each(['00', '01', '10', '02', '20', '12', '21', '132', '312'])(
    'are as the latest of pages %s says, on a replica that restarts between them as on one that does not',
    async (order) => {
      const from = await shardAfter(BEGIN);
      const history = [];
      for (let i = 0; i < 4; i++) {
        const note = from.machine.changeSequence;
        const write = put('{a}', 'v', { ttlMs: 1, idempotency: token('t', 1) });
        await from.run((await from.machine.nextExpireCommand(from.nowMs, 9)) ?? write);
        history.push({ pages: await exportSince(from, A, note), sums: from.machine.slotTotals(A) });
        from.nowMs += IDEMPOTENCY_TTL_MS;
      }
      const [to, restarting] = [await Machine.create(), await Machine.create()];
      const sent = [...order].map(Number);
      for (const i of sent) {
        for (const shard of [to, restarting]) await importPages(shard, 7, A, history[i]!.pages);
        await restarting.reopen();
      }
      expect(to.machine.slotTotals(A)).toEqual(history[Math.max(...sent)]!.sums);
      expect(restarting.machine.stateHash()).toBe(to.machine.stateHash());
    },
  );
});

describe('a page', () => {
  it('that comes late lifts no bar, and brings nothing back once the slots are installed', async () => {
    const [from, to] = [await shardAfter(put('{a}', 'v'), BEGIN), await Machine.create()];
    const [receipt, pages] = [await freeze(from, 7, BOTH), await exportSince(from, BOTH, null)];
    await importPages(to, 7, BOTH, pages);
    await to.run({ kind: 'bar', move: 7, round: 1, slots: BOTH });
    await importPages(to, 7, BOTH, pages);
    expect(await install(to, 7, BOTH, receipt, 1)).toEqual({ kind: 'round_over' });
    await install(to, 7, BOTH, receipt, 2);
    await to.run(del('{a}'));
    await importPages(to, 7, BOTH, pages);
    expect(to.machine.lookup(Buffer.from('{a}'))).toEqual({ kind: 'missing' });
  });

  it('with a record of another slot is refused, with the reason', async () => {
    const [from, to] = [await shardAfter(put('{a}', 'v')), await Machine.create()];
    await expect(importPages(to, 7, B, await exportSince(from, A, null))).rejects.toThrow(/malformed.*not in the move/);
  });

  it('F62: of keys that come in order into an empty slot costs no read', async () => {
    const [from, to] = [await shardAfter(...times(20, (i) => put(`{a}${i}`, 'v'))), await Machine.create()];
    const get = vi.spyOn(to.engine, 'get');
    await importPages(to, 7, A, await exportSince(from, A, null));
    expect(get).not.toHaveBeenCalled();
  });
});
