import { beforeEach, describe, expect, it } from 'vitest';
import {
  decodeKeyExpiry,
  encodeKeyExpiry,
  keyExpiryKey,
  recordKey,
  slotIndexKey,
  Table,
} from '../../../../src/kv/storage/store/format/key-layout.ts';
import type { EngineRow } from '../../../../src/raft/index.ts';
import { slotOfKey } from '../../../../src/shardctrl/index.ts';
import { del, EVERYTHING, idempotencyOf, put } from '../../../kv/storage/store/support/commands.ts';
import { Machine } from '../../../kv/storage/store/support/machine.ts';
import { type SlotStatus, UNOWNED } from './guards-table.ts';
import { checkRows } from './row-consistency.ts';

const OWNED: SlotStatus = { ...UNOWNED, state: 'own' };
let shard: Machine;
let rows: EngineRow[];

const fault = (statusOf: (slot: number) => SlotStatus = () => OWNED): string | null =>
  checkRows(rows, shard.machine, statusOf);
const of = (table: number): EngineRow[] => rows.filter(({ key }) => key[0] === table);
const without = (lost: EngineRow): EngineRow[] => rows.filter((row) => row !== lost);

beforeEach(async () => {
  shard = await Machine.create();
  await shard.run({ kind: 'init', slots: EVERYTHING });
  await shard.run(put('a', '1'));
  await shard.run(put('b', '2', { ttlMs: 9_000 }));
  await shard.run(put('b', '3', { ttlMs: 8_000, idempotency: idempotencyOf('once', 1) }));
  await shard.run(put('c', '4', { ttlMs: 7_000 }));
  await shard.run(put('c', '5'));
  await shard.run(put('d', '6'));
  await shard.run(del('d', { idempotency: idempotencyOf('gone', 2) }));
  rows = await shard.engine.range({ gte: Buffer.from([1]), lt: Buffer.from([0xff]) });
});

describe('checkRows', () => {
  it('accepts what the store writes, also after reopening', async () => {
    expect(fault()).toBeNull();
    expect([of(Table.Record).length, of(Table.KeyExpiry).length, of(Table.Idempotency).length]).toEqual([3, 1, 2]);
    await shard.reopen();
    expect(fault()).toBeNull();
  });

  it.each([Table.Record, Table.SlotIndex, Table.KeyExpiry, Table.Idempotency])(
    'detects a missing row of table %i',
    (table) => {
      for (const lost of of(table)) {
        const whole = rows;
        rows = without(lost);
        expect(fault()).not.toBeNull();
        rows = whole;
      }
    },
  );

  it('detects an orphaned index or expiry row', () => {
    const whole = rows;
    const d = Buffer.from('d');
    rows = [...whole, { key: slotIndexKey(slotOfKey(d), d), value: Buffer.alloc(0) }];
    expect(fault()).toMatch(/index row .* belongs to no record/);
    rows = [
      ...whole,
      { key: keyExpiryKey(1_009_000, Buffer.from('b')), value: encodeKeyExpiry(slotOfKey(Buffer.from('b')), 3) },
    ];
    expect(fault()).toMatch(/expiry row .* belongs to no record/);
  });

  it('detects an expiry row with the wrong revision', () => {
    const [expiry] = of(Table.KeyExpiry);
    const { slot, revision } = decodeKeyExpiry(expiry!.value)!;
    rows = [...without(expiry!), { key: expiry!.key, value: encodeKeyExpiry(slot, revision - 1) }];
    expect(fault()).toMatch(/there is no expiry row/);
  });

  it('detects a record that does not match the slot counters', async () => {
    const other = await Machine.create();
    await other.run({ kind: 'init', slots: EVERYTHING });
    await other.run(put('a', 'x'));
    const record = (
      await other.engine.range({ gte: recordKey(Buffer.from('a')), lt: recordKey(Buffer.from('b')) })
    )[0]!;
    rows = rows.map((row) => (row.key.equals(record.key) ? record : row));
    expect(fault()).toMatch(/sums of slot \d+ are .*; its records come to/);
  });

  it('detects a slot state or round that differs from the guards table', () => {
    const slot = slotOfKey(Buffer.from('a'));
    const at = (place: Partial<SlotStatus>) => fault((other) => (other === slot ? { ...OWNED, ...place } : OWNED));
    expect(at({ state: 'none' })).toMatch(/the row of slot \d+ says/);
    expect(at({ fencedRound: 2 })).toMatch(/the row of slot \d+ says/);
  });

  it('detects rows left over from a move', async () => {
    await shard.run({ kind: 'begin_export', move: 7, slots: EVERYTHING });
    await shard.run(put('a', 'changed'));
    rows = await shard.engine.range({ gte: Buffer.from([1]), lt: Buffer.from([0xff]) });
    expect(fault(() => ({ ...OWNED, state: 'exporting', move: 7, highestMove: 7 }))).toMatch(
      /is left over from a move|is not owned/,
    );
  });
});
