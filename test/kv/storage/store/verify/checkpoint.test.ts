/** Tests the `mark` command and the scan of a verification checkpoint. */

import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { idempotencyId } from '../../../../../src/kv/api/format/idempotency-codec.ts';
import { encodeRecord } from '../../../../../src/kv/api/format/record-codec.ts';
import { recordKey, slotIndexKey, Table } from '../../../../../src/kv/storage/store/format/key-layout.ts';
import type { Finding, RecordListing } from '../../../../../src/kv/storage/store/index.ts';
import { FIRST_ERA } from '../../../../../src/kv/storage/store/state/departures.ts';
import { SlotControl } from '../../../../../src/kv/storage/store/state/slot-control.ts';
import { TotalsTable } from '../../../../../src/kv/storage/store/state/totals-table.ts';
import { RowSet } from '../../../../../src/kv/storage/store/state/unowned-rows.ts';
import { Checkpoint as View } from '../../../../../src/kv/storage/store/verify/checkpoint.ts';
import type { EngineOp, EngineSnapshot } from '../../../../../src/raft/index.ts';
import { eachSlot, formatSlots, NO_SLOTS, type SlotRanges, slotOfKey } from '../../../../../src/shardctrl/index.ts';
import { CANCELLING, FULL, mark, scanReport, UNTHROTTLED } from '../support/checkpoints.ts';
import { del, EVERYTHING, idempotencyOf, put } from '../support/commands.ts';
import { Machine } from '../support/machine.ts';
import { MemoryRows } from '../support/memory-rows.ts';
import { exportAll, importPages, keysIn, moveSlots } from '../support/moves.ts';
import { step, TwoShards } from '../support/two-shards.ts';

const ENGINE = 'shard';
const slotOf = (key: string): number => slotOfKey(Buffer.from(key));
const row = (key: string): Buffer => recordKey(Buffer.from(key));

async function filled(): Promise<Machine> {
  const shard = await Machine.create();
  await shard.run({ kind: 'init', slots: EVERYTHING });
  for (const key of ['a', 'b', 'c', 'd'])
    await shard.run(put(key, `value of ${key}`, { idempotency: idempotencyOf('t', 1) }));
  await shard.run(put('e', 'short', { ttlMs: 60_000 }));
  await shard.run(del('d'));
  return shard;
}

const tamper = (shard: Machine, ...ops: readonly EngineOp[]): Promise<void> => shard.engine.write(ops);

/** Flips a bit of the row's value. */
async function flip(shard: Machine, key: Buffer, at: number): Promise<void> {
  const value = Buffer.from(shard.engine.get(key)!);
  value[at < 0 ? value.length + at : at]! ^= 1;
  await tamper(shard, { key, value });
}

const findingsOf = ({ kind, slots, key, detail }: Finding): string =>
  `${kind} ${formatSlots(slots)} ${key === null ? '-' : Buffer.from(key)}: ${detail}`;

const listed = async (shard: Machine, slots: SlotRanges): Promise<RecordListing> => {
  const view = await mark(shard, 'list');
  const listing = await view.list(slots, UNTHROTTLED);
  await view.close();
  return listing!;
};

const slotsOfKeys = (...keys: readonly string[]): SlotRanges =>
  keys
    .map(slotOf)
    .sort((a, b) => a - b)
    .map((slot) => [slot, slot] as const);

describe('a mark', () => {
  it('changes no state, including the clock', async () => {
    const shard = await filled();
    const [before, rows] = [shard.machine.stateHash(), await shard.dump()];
    shard.nowMs += 10_000;
    expect(await shard.run({ kind: 'mark', checkpointId: 'x' })).toEqual({ kind: 'marked', index: shard.index });
    await (await mark(shard)).close();
    expect(shard.machine.stateHash()).toBe(before);
    expect(await shard.dump()).toEqual(rows);
    expect(shard.engines.openSnapshots(ENGINE)).toBe(0);
  });

  it('triggers once per checkpoint id and not after cancellation', async () => {
    const shard = await filled();
    const indexes: number[] = [];
    shard.machine.expectCheckpoint('x', (view) => {
      indexes.push(view!.index);
      void view!.close();
    });
    const stop = shard.machine.expectCheckpoint('y', () => indexes.push(-1));
    stop();
    expect(['x', 'y'].map((name) => shard.machine.expectsCheckpoint(name))).toEqual([true, false]);
    for (const name of ['y', 'x', 'x']) await shard.run({ kind: 'mark', checkpointId: name });
    expect(indexes).toEqual([shard.index - 1]);
    expect(shard.engines.openSnapshots(ENGINE)).toBe(0);
  });

  it('yields no checkpoint if the state is closed', async () => {
    const shard = await Machine.create();
    const none = () => undefined;
    await shard.machine.open(shard.engine, {
      writeNow: async () => {},
      snapshotRange: () => shard.engine.snapshot(),
      get: none,
      peek: none,
      put: none,
      delete: none,
      view: (taken) => taken(null),
    });
    await expect(mark(shard)).rejects.toThrow('no view was taken');
  });

  it('has no effect on replay', async () => {
    const shard = await filled();
    await (await mark(shard)).close();
    await shard.reopen();
    expect(await shard.run({ kind: 'mark', checkpointId: 'run/s1' })).toMatchObject({ kind: 'marked' });
    expect(shard.engines.openSnapshots(ENGINE)).toBe(0);
  });
});

describe('a checkpoint of intact rows', () => {
  it('has no findings and matches the totals', async () => {
    const shard = await filled();
    const report = await scanReport(shard);
    expect([report.findings, report.findingCount, report.odd]).toEqual([[], 0, []]);
    expect(report).toMatchObject({ index: shard.index, stateHash: shard.machine.stateHash(), served: EVERYTHING });
    const { keys, idempotencyRecords } = shard.machine.slotTotals(EVERYTHING);
    const sum = (field: 'keys' | 'idempotencyRecords'): number =>
      report.blocks!.reduce((total, block) => total + block[field], 0);
    expect([sum('keys'), sum('idempotencyRecords')]).toEqual([keys, idempotencyRecords]);
  });

  it('excludes later writes', async () => {
    const shard = await filled();
    const view = await mark(shard);
    const before = shard.machine.slotTotals(EVERYTHING);
    await shard.run(put('later', 'x', { idempotency: idempotencyOf('t', 1) }));
    await shard.run(del('a'));
    expect(view.expected).toEqual(before);
    const report = await view.read(FULL, UNTHROTTLED);
    expect(report!.findings).toEqual([]);
    expect(view.slotsOf(Math.floor(slotOf('later') / 256))[slotOf('later') % 256]!.keys).toBe(0);
    await view.close();
  });

  it('reports the in-memory totals without a record scan', async () => {
    const shard = await filled();
    const view = await mark(shard);
    const report = await view.read({ records: false, gone: NO_SLOTS }, UNTHROTTLED);
    expect(report!.findings).toEqual([]);
    expect(view.slotsOf(Math.floor(slotOf('a') / 256))[slotOf('a') % 256]!.keys).toBe(1);
    expect(view.bytesRead).toBe(0);
    await view.close();
  });

  it('stays clean after random writes, expiry and moves', { tags: 'slow' }, async () => {
    await fc.assert(
      fc.property(fc.array(step, { minLength: 10, maxLength: 60 }), async (steps) => {
        const world = new TwoShards();
        await world.start();
        for (const one of steps) {
          if (one.kind === 'put' || one.kind === 'delete') await world.write(one);
          else if (one.kind === 'wait') world.nowMs += one.ms;
          else if (one.kind === 'move') await world.drive(one.at);
        }
        for (const shard of world.shards) expect((await scanReport(shard)).findings.map(findingsOf)).toEqual([]);
      }),
      { seed: 7, numRuns: 40 },
    );
  });

  it('can be cancelled and releases its snapshot on close', async () => {
    const shard = await filled();
    const view = await mark(shard);
    expect(await view.read(FULL, CANCELLING)).toBeNull();
    expect(await view.list(EVERYTHING, CANCELLING)).toBeNull();
    expect(shard.engines.openSnapshots(ENGINE)).toBe(1);
    await view.close();
    expect(shard.engines.openSnapshots(ENGINE)).toBe(0);
  });

  it('reports each page to the throttle', async () => {
    const shard = await filled();
    for (let i = 0; i < 40; i++) await shard.run(put(`big${i}`, 'v'.repeat(50_000)));
    const view = await mark(shard);
    const pages: number[] = [];
    await view.read(FULL, { ...UNTHROTTLED, afterPage: async ({ bytes }) => pages.push(bytes) > 0 });
    await view.close();
    expect(Math.max(...pages)).toBeLessThan(400_000);
    expect(pages.filter((bytes) => bytes > 200_000).length).toBeGreaterThan(5);
    expect(view.bytesRead).toBe(shard.machine.slotTotals(EVERYTHING).bytes);
  });
});

describe('a checkpoint of corrupt rows reports', () => {
  it('a corrupt value by key', async () => {
    const shard = await filled();
    await flip(shard, row('b'), -1);
    const { findings, odd } = await scanReport(shard);
    expect(findings.map(findingsOf)).toEqual([`rotten ${slotOf('b')} b: checksum of the value does not match`]);
    expect(odd).toEqual([]);
  });

  it('a corrupt record header once', async () => {
    const shard = await filled();
    await flip(shard, row('b'), 20);
    const { findings } = await scanReport(shard);
    expect(findings.map(findingsOf)).toEqual([`rotten ${slotOf('b')} b: checksum of the record head does not match`]);
  });

  it('a missing record, with its key from the index', async () => {
    const shard = await filled();
    await tamper(shard, { key: row('b'), value: null });
    const { findings, odd } = await scanReport(shard);
    expect(findings.map(findingsOf)).toEqual([
      `records ${slotOf('b')} -: 1 key missing (0 on disk, 1 expected)`,
      `index ${slotOf('b')} -: 1 row of the slot index too many`,
    ]);
    expect(odd).toEqual(slotsOfKeys('b'));
    const { records } = await listed(shard, odd);
    expect(records.filter(({ token }) => token === '')).toMatchObject([{ key: Buffer.from('b'), state: 'missing' }]);
  });

  it('one finding for the same problem in many slots', async () => {
    const shard = await filled();
    await tamper(shard, { key: row('b'), value: null }, { key: row('c'), value: null });
    const both = formatSlots(slotsOfKeys('b', 'c'));
    expect((await scanReport(shard)).findings.map(findingsOf)).toEqual([
      `records ${both} -: 1 key missing (0 on disk, 1 expected)`,
      `index ${both} -: 1 row of the slot index too many`,
    ]);
  });

  it('an extra record by key', async () => {
    const shard = await filled();
    const fields = { slot: slotOf('ghost'), contentType: 'text/plain', revision: 3, version: 1, expiresMs: 0 };
    await tamper(shard, { key: row('ghost'), value: encodeRecord(Buffer.from('ghost'), fields, Buffer.from('boo')) });
    const { findings, odd } = await scanReport(shard);
    expect(findings.map(findingsOf)).toEqual([
      `records ${slotOf('ghost')} -: 1 key too many (1 on disk, 0 expected)`,
      `index ${slotOf('ghost')} -: 1 row of the slot index missing`,
    ]);
    expect((await listed(shard, odd)).records).toMatchObject([
      { key: Buffer.from('ghost'), state: 'unlisted', revision: 3 },
    ]);
  });

  it('a stale record', async () => {
    const shard = await filled();
    const old = shard.engine.get(row('a'))!;
    await shard.run(put('a', 'value of A'));
    await tamper(shard, { key: row('a'), value: old });
    const { findings } = await scanReport(shard);
    expect(findings.map(findingsOf)).toEqual([`records ${slotOf('a')} -: record counts match but the digest differs`]);
  });

  it('missing idempotency, slot index and expiry rows', async () => {
    const shard = await filled();
    const place = idempotencyId(slotOf('a'), Buffer.from('a'), 't');
    const [expiry] = await shard.engine.range({ gte: Buffer.of(Table.KeyExpiry), lt: Buffer.of(Table.KeyExpiry + 1) });
    await tamper(
      shard,
      { key: Buffer.concat([Buffer.of(Table.Idempotency), place]), value: null },
      { key: slotIndexKey(slotOf('b'), Buffer.from('b')), value: null },
      { key: expiry!.key, value: null },
    );
    const { findings } = await scanReport(shard);
    expect(findings.map(findingsOf).sort()).toEqual(
      [
        `records ${slotOf('a')} -: 1 idempotency record missing (0 on disk, 1 expected)`,
        `index ${slotOf('b')} -: 1 row of the slot index missing`,
        `index ${slotOf('e')} -: 1 row of the key expiry index missing`,
      ].sort(),
    );
  });

  it('wrong totals on disk or in memory', async () => {
    const shard = await filled();
    await tamper(shard, ...(await totalsWith(shard, slotOf('c'))));
    expect((await scanReport(shard)).findings.map(findingsOf)).toEqual([
      `state ${slotOf('c')} -: stored totals are 2 keys, ${bytesOf(shard, 'c')} bytes, those in memory 1 key, ${bytesOf(shard, 'c')} bytes`,
    ]);
    await shard.reopen();
    expect((await scanReport(shard)).findings.map(findingsOf)).toEqual([
      `records ${slotOf('c')} -: 1 key missing (1 on disk, 2 expected)`,
    ]);
  });

  it('stored slot states or a revision that differ from memory', async () => {
    const shard = await filled();
    const rows = await shard.engine.range({ gte: Buffer.of(Table.Meta), lt: Buffer.of(Table.Control + 1) });
    await shard.run({ kind: 'begin_export', move: 1, slots: [[300, 310]] });
    await shard.run(put('a', 'newer'));
    await tamper(shard, ...rows);
    const { findings } = await scanReport(shard);
    expect(findings.map(findingsOf)).toEqual([
      'state 300-310 -: stored migration state differs from memory',
      `state  -: revision ${shard.machine.revision - 1} and clock 1000000 are stored, ${shard.machine.revision} and 1000000 are in memory`,
    ]);
  });

  it('a corrupt metadata row', async () => {
    const shard = await filled();
    await flip(shard, Buffer.of(Table.Control, 0), 8);
    const { findings } = await scanReport(shard);
    expect(findings.map(findingsOf)).toEqual(['rotten  -: checksum of the slot state does not match (block 0)']);
  });

  it('an unreadable block instead of partial totals', async () => {
    const shard = await filled();
    const view = await mark(shard);
    const broken = Object.assign(new Error('Corruption: bad block'), { code: 'ENGINE_CORRUPT' });
    const snapshot: EngineSnapshot = {
      range: async (range) => {
        if (range.gte[0] === Table.SlotIndex) throw broken;
        return [];
      },
      close: () => view.close(),
    };
    const meta = { revision: 0, clockMs: 0, level: 1 };
    const kept = {
      index: 1,
      totals: new TotalsTable(),
      control: new SlotControl(),
      migrationHash: '',
      meta,
      eras: FIRST_ERA,
      unowned: RowSet.EMPTY,
    };
    const report = await new View(snapshot, kept).read(FULL, UNTHROTTLED);
    expect(report!.blocks).toBeNull();
    expect(report!.findings.map(findingsOf)).toEqual([
      'rotten  -: there is no meta row',
      'unreadable  -: Corruption: bad block; scan stopped',
    ]);
    await view.close();
  });

  it('the first 100 findings and the total count', async () => {
    const shard = await filled();
    for (const key of keysIn(EVERYTHING, 150, 'x')) await shard.run(put(key, 'v'));
    for (const key of keysIn(EVERYTHING, 150, 'x')) await flip(shard, row(key), -1);
    const { findings, findingCount } = await scanReport(shard);
    expect([findings.length, findingCount]).toEqual([100, 150]);
  });
});

const bytesOf = (shard: Machine, key: string): number => shard.machine.slotTotals(slotsOfKeys(key)).bytes;

/** Returns totals rows that count one extra key in the slot. */
async function totalsWith(shard: Machine, slot: number): Promise<EngineOp[]> {
  const rows = await shard.engine.range({ gte: Buffer.of(Table.Totals), lt: Buffer.of(Table.TotalsJournal + 1) });
  const sums = new TotalsTable();
  sums.open(
    rows.filter(({ key }) => key[0] === Table.Totals),
    rows.filter(({ key }) => key[0] === Table.TotalsJournal),
  );
  sums.keys[slot] = sums.keys[slot]! + 1;
  sums.changed(slot);
  const memory = new MemoryRows();
  sums.write(memory);
  return [...memory.all.values()];
}

describe('migrated slots', () => {
  const SLOTS: SlotRanges = [[0, 400]];

  async function moved(): Promise<{ readonly from: Machine; readonly to: Machine; readonly keys: readonly string[] }> {
    const [from, to] = [await Machine.create(), await Machine.create()];
    await from.run({ kind: 'init', slots: EVERYTHING });
    const keys = keysIn(SLOTS, 5);
    for (const key of keys) await from.run(put(key, 'v', { idempotency: idempotencyOf('t', 1) }));
    await moveSlots(from, to, 1, SLOTS);
    await from.sweep();
    return { from, to, keys };
  }

  it('have no findings once purged', async () => {
    const { from } = await moved();
    for (const records of [true, false]) {
      expect((await scanReport(from, { records, gone: SLOTS })).findings.map(findingsOf)).toEqual([]);
    }
  });

  it('are reported if they have leftovers, with or without a record scan', async () => {
    const { from, keys } = await moved();
    const key = keys[0]!;
    const fields = { slot: slotOf(key), contentType: 'text/plain', revision: 3, version: 1, expiresMs: 0 };
    await tamper(
      from,
      { key: row(key), value: encodeRecord(Buffer.from(key), fields, Buffer.from('v')) },
      { key: slotIndexKey(slotOf(key), Buffer.from(key)), value: Buffer.alloc(0) },
    );
    for (const records of [true, false]) {
      const { findings, odd } = await scanReport(from, { records, gone: SLOTS });
      expect(findings.map(findingsOf)).toContain(`remains ${slotOf(key)} -: records on disk: 1`);
      expect(odd).toEqual(slotsOfKeys(key));
    }
  });

  it('are not reported for the unowned rows of a later aborted import', async () => {
    const { from, to } = await moved();
    await to.run({ kind: 'begin_export', move: 2, slots: SLOTS });
    await importPages(from, 2, SLOTS, await exportAll(to, SLOTS));
    await from.run({ kind: 'abort_import', move: 2, slots: SLOTS });
    for (const records of [true, false]) {
      const { findings, odd } = await scanReport(from, { records, gone: SLOTS });
      expect([findings.map(findingsOf), odd]).toEqual([[], NO_SLOTS]);
    }
  });

  it('are reported even among many slots of an aborted import', { tags: 'slow' }, async () => {
    const [owner, cancelled] = [await Machine.create(), await Machine.create()];
    const many: SlotRanges = [[0, 2_999]];
    await owner.run({ kind: 'init', slots: EVERYTHING });
    const keys = keysIn(many, 2_000);
    expect(new Set(keys.map(slotOf)).size).toBeGreaterThan(1_000);
    for (const key of keys) await owner.run(put(key, 'v'));
    await owner.run({ kind: 'begin_export', move: 1, slots: many });
    await importPages(cancelled, 1, many, await exportAll(owner, many, 100_000));
    await cancelled.run({ kind: 'abort_import', move: 1, slots: many });
    const key = keysIn([[3_000, 4_000]], 1)[0]!;
    await tamper(cancelled, { key: slotIndexKey(slotOf(key), Buffer.from(key)), value: Buffer.alloc(0) });
    const { findings } = await scanReport(cancelled, { records: false, gone: EVERYTHING });
    expect(findings.map(findingsOf)).toEqual([`remains ${slotOf(key)} -: records on disk: 1`]);
  });

  it('are reported if the state still holds them', async () => {
    const shard = await filled();
    const { findings } = await scanReport(shard, { records: false, gone: slotsOfKeys('a') });
    expect(findings.map(findingsOf)).toEqual([
      `remains ${slotOf('a')} -: records on disk: 2, slot is in state own, the totals count 1 key, the totals count 1 idempotency record`,
    ]);
  });
});

describe('a listing', () => {
  it('has the records of its slots, in order, and no others', async () => {
    const shard = await filled();
    const { records, complete } = await listed(shard, slotsOfKeys('a', 'b'));
    expect(complete).toBe(true);
    expect(records.map(({ key, token: name, state }) => [String(Buffer.from(key)), name, state])).toEqual(
      expect.arrayContaining([
        ['a', '', 'present'],
        ['b', '', 'present'],
        ['a', 't', 'present'],
        ['b', 't', 'present'],
      ]),
    );
    expect(records).toHaveLength(4);
  });

  it('is bounded and reports truncation', { tags: 'slow' }, async () => {
    const shard = await filled();
    const key = (i: number): string => `{tag}${'k'.repeat(900)}${i}`;
    for (let i = 0; i < 400; i++) await shard.run(put(key(i), 'v'));
    const { records, complete } = await listed(shard, slotsOfKeys(key(0)));
    expect(complete).toBe(false);
    expect(records.length).toBeGreaterThan(200);
    expect(records.length).toBeLessThan(400);
    expect([...eachSlot(slotsOfKeys(key(0)))]).toEqual([slotOf('tag')]);
  });
});
