/** Tests rarer kinds of corruption and cancelled checkpoint scans. */
import { describe, expect, it, vi } from 'vitest';
import { encodeRecord } from '../../../../../src/kv/api/format/record-codec.ts';
import {
  consumerIndexKey,
  recordKey,
  slotIndexKey,
  Table,
} from '../../../../../src/kv/storage/store/format/key-layout.ts';
import type { Checkpoint, CheckpointRequest, ScanPace } from '../../../../../src/kv/storage/store/index.ts';
import { tableRows } from '../../../../../src/kv/storage/store/state/slot-table.ts';
import { slotOfKey } from '../../../../../src/shardctrl/index.ts';
import { CANCELLING, FULL, mark, scanReport, UNTHROTTLED } from '../support/checkpoints.ts';
import { idempotencyOf, put } from '../support/commands.ts';
import { A, BOTH, corruptRow, shardAfter, times } from '../support/few-slots.ts';
import type { Machine } from '../support/machine.ts';

const KEY = Buffer.from('{a}');
const SLOT = slotOfKey(KEY);
const NOTHING = Buffer.alloc(0);

const holding = (value = 'v'): Promise<Machine> =>
  shardAfter(put('{a}', value, { idempotency: idempotencyOf('t', 1) }));
const found = async (shard: Machine, request: CheckpointRequest = FULL): Promise<string[]> =>
  (await scanReport(shard, request)).findings.map(({ kind, detail }) => `${kind}: ${detail}`);
const listed = async (shard: Machine) => (await (await mark(shard)).list(A, UNTHROTTLED))!;

describe('a checkpoint reports', () => {
  it('a corrupt idempotency record once, without listing it', async () => {
    const shard = await holding();
    await corruptRow(shard, Table.Idempotency);
    expect((await scanReport(shard)).findings).toMatchObject([{ kind: 'rotten', slots: A }]);
    expect((await listed(shard)).records).toMatchObject([{ token: '', state: 'present' }]);
  });

  it.each([
    ['head', 20, 0],
    ['value', -1, 1],
  ])('a record with a corrupt %s in its listing', async (_, at, revision) => {
    const shard = await holding();
    await corruptRow(shard, Table.Record, at);
    expect((await listed(shard)).records[0]).toMatchObject({ key: KEY, token: '', state: 'rotten', revision });
  });

  it.each([Table.SlotIndex, Table.Idempotency, Table.KeyExpiry, Table.ConsumerIndex])(
    'a truncated row key in table %i',
    async (table) => {
      const shard = await holding();
      await shard.engine.write([{ key: Buffer.of(table, 0), value: NOTHING }]);
      const { findings } = await scanReport(shard);
      expect(findings).toMatchObject([{ kind: 'rotten', slots: [], detail: expect.stringMatching(/\w/) }]);
    },
  );

  it('a record with the wrong slot', async () => {
    const shard = await holding();
    const fields = { slot: 5, contentType: 'text/plain', revision: 1, version: 1, expiresMs: 0 };
    await shard.engine.write([{ key: recordKey(KEY), value: encodeRecord(KEY, fields, NOTHING) }]);
    const { findings } = await scanReport(shard);
    expect(findings[0]).toMatchObject({ kind: 'rotten', slots: A, detail: 'record header has the wrong slot 5' });
  });

  it('a row of the consumer index without its key, but not an older key without its row', async () => {
    const shard = await shardAfter(put('{a}/.consumers/c', '1'));
    const row = (name: string, value: Buffer | null) => ({
      key: consumerIndexKey(Buffer.from(`{a}/.consumers/${name}`)),
      value,
    });
    await shard.engine.write([row('c', null)]);
    expect(await found(shard)).toEqual([]);
    await shard.engine.write([row('c', NOTHING), row('d', NOTHING)]);
    expect(await found(shard)).toEqual(['index: 1 row of the consumer index too many']);
  });

  it('an index row with the wrong key', async () => {
    const shard = await holding();
    await shard.engine.write([
      { key: slotIndexKey(SLOT, KEY), value: null },
      { key: slotIndexKey(SLOT, Buffer.from('{a}2')), value: NOTHING },
    ]);
    expect(await scanReport(shard)).toMatchObject({
      findings: [{ kind: 'index', detail: 'index rows do not match the records' }],
      odd: A,
    });
  });

  it.each([
    ['a record of another size', Table.Record, 'longer', /^records: \d+ bytes on disk/],
    ['stored sums of another value', Table.TotalsJournal, 'w', /^state: .* with another digest$/],
  ])('%s', async (_, table, value, finding) => {
    const [shard, other] = [await holding(), await holding(value)];
    await shard.engine.write(await tableRows(other.engine, table));
    expect(await found(shard)).toEqual([expect.stringMatching(finding)]);
  });

  it('a stored clock that differs from memory', async () => {
    const shard = await holding();
    const meta = await tableRows(shard.engine, Table.Meta);
    shard.nowMs++;
    await shard.run({ kind: 'expire', keys: [], idempotency: [] });
    await shard.engine.write(meta);
    expect(await found(shard)).toEqual([expect.stringMatching(/^state: .* clock/)]);
  });

  it('leftover or missing dirty keys', async () => {
    const shard = await shardAfter({ kind: 'begin_export', move: 7, slots: A }, put('{a}', 'v'));
    expect(await found(shard, { records: true, gone: A })).toEqual([
      expect.stringMatching(/exporting.*dirty keys or tombstones/),
    ]);
    const [note] = await tableRows(shard.engine, Table.DirtyKey);
    await shard.engine.write([{ key: note!.key, value: null }]);
    expect(await found(shard)).toEqual([
      expect.stringMatching(/^state: stored transactions, receipts, dirty keys or tombstones/),
    ]);
  });

  it('leftovers despite a missing index row and corrupt metadata', async () => {
    const shard = await holding();
    await shard.engine.write([{ key: slotIndexKey(SLOT, KEY), value: null }]);
    await corruptRow(shard, Table.Control);
    expect(await found(shard, { records: true, gone: A })).toContain('remains: records on disk: 2');
  });
});

describe('a checkpoint', () => {
  it.each([100, 600])('is read in pages of %i rows if that is the step of its pace', async (rows) => {
    const shard = await holding();
    for (let i = 0; i < 1_000; i++) await shard.run(put(`{a}${i}`, 'v'));
    const afterPage = vi.fn(UNTHROTTLED.afterPage);
    await (await mark(shard)).read(FULL, { step: { rows, bytes: 1024 * 1024 }, afterPage });
    expect(Math.max(...afterPage.mock.calls.map(([page]) => page.rows))).toBe(rows);
  });

  it.each<[string, (view: Checkpoint, pace: ScanPace) => Promise<unknown>]>([
    ['report', (view, pace) => view.read({ records: true, gone: BOTH }, pace)],
    ['listing', (view, pace) => view.list(BOTH, pace)],
  ])('returns no partial %s when cancelled', async (_, read) => {
    const shard = await holding();
    let pages = 0;
    await read(await mark(shard), { ...UNTHROTTLED, afterPage: async ({ bytes }) => bytes === 0 || ++pages > 0 });
    expect(pages).toBeGreaterThan(2);
    for (let last = 1; last <= pages; last++) {
      let page = 0;
      expect(
        await read(await mark(shard), {
          ...UNTHROTTLED,
          afterPage: async ({ bytes }) => bytes === 0 || ++page !== last,
        }),
      ).toBeNull();
    }
  });

  it('calls the throttle while hashing the state', async () => {
    const view = await mark(await holding());
    expect(await view.read({ records: false, gone: [] }, CANCELLING)).toBeNull();
  });

  it('propagates errors other than corruption', async () => {
    const shard = await holding();
    const range = () => Promise.reject(new Error('closed'));
    vi.spyOn(shard.engine, 'snapshot').mockReturnValue({ range, close: async () => {} });
    await expect(scanReport(shard, { records: false, gone: [] })).rejects.toThrow('closed');
  });

  it('truncates keys and idempotency records separately, without reporting the rest as missing', {
    tags: 'slow',
  }, async () => {
    const shard = await shardAfter(...times(2_002, (i) => put(`{a}${i}`, 'v', { idempotency: idempotencyOf('t', 1) })));
    const { records, complete } = await listed(shard);
    expect([records.length, complete]).toEqual([4_000, false]);
    expect(records.filter(({ state }) => state !== 'present')).toEqual([]);
  });
});
