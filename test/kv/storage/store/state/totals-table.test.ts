/** Tests that slot totals survive a reload from their blocks and journal. */
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { Table } from '../../../../../src/kv/storage/store/format/key-layout.ts';
import { TotalsTable, totalsFault } from '../../../../../src/kv/storage/store/state/totals-table.ts';
import type { EngineRow } from '../../../../../src/raft/index.ts';
import { SLOT_COUNT } from '../../../../../src/shardctrl/index.ts';
import { MemoryRows } from '../support/memory-rows.ts';

class Rows extends MemoryRows {
  of(table: number): EngineRow[] {
    const rows = [...this.all.values()].filter(({ key }) => key[0] === table);
    return rows.sort((a, b) => Buffer.compare(a.key, b.key));
  }

  read(): TotalsTable {
    const totals = new TotalsTable();
    totals.open(this.of(Table.Totals), this.of(Table.TotalsJournal));
    return totals;
  }
}

function set(totals: TotalsTable, slot: number, value: number): void {
  totals.keys[slot] = value;
  totals.bytes[slot] = value * 1_000_003;
  totals.idempotency[slot] = value % 3;
  for (let i = 0; i < 4; i++) totals.digest[slot * 4 + i] = value * 2_654_435_761 + i;
  totals.changed(slot);
}

function expectSame(read: TotalsTable, expected: TotalsTable): void {
  for (const name of ['keys', 'bytes', 'idempotency', 'digest'] as const) {
    expect(Buffer.compare(Buffer.from(read[name].buffer), Buffer.from(expected[name].buffer)), name).toBe(0);
  }
}

describe('TotalsTable', () => {
  it('round-trips through any sequence of rounds and restarts', { tags: 'slow' }, async () => {
    const change = fc.tuple(fc.oneof(fc.nat(90), fc.nat(SLOT_COUNT - 1)), fc.nat(1_000));
    const round = fc.record({ changes: fc.array(change, { maxLength: 200, size: 'max' }), restart: fc.boolean() });
    await fc.assert(
      fc.property(fc.array(round, { maxLength: 30, size: 'max' }), (rounds) => {
        const rows = new Rows();
        let totals = new TotalsTable();
        for (const { changes, restart } of rounds) {
          for (const [slot, value] of changes) set(totals, slot, value);
          totals.write(rows);
          if (!restart) continue;
          const read = rows.read();
          expectSame(read, totals);
          totals = read;
        }
        expectSame(rows.read(), totals);
      }),
    );
  });

  it('bounds its row count and drops the rows of empty slots', { tags: 'slow' }, () => {
    const rows = new Rows();
    let totals = new TotalsTable();
    let most = 0;
    for (let i = 0; i < 100_000; i++) {
      set(totals, (i * 7_919) % SLOT_COUNT, 1 + (i % 50));
      if (i % 16 === 0) totals.write(rows);
      if (i === 70_000) {
        totals.write(rows);
        totals = rows.read();
      }
      most = Math.max(most, rows.all.size);
    }
    totals.write(rows);
    expectSame(rows.read(), totals);
    expect(rows.of(Table.Totals)).toHaveLength(64);
    expect(most).toBeLessThan(64 + 520);
    for (let slot = 0; slot < SLOT_COUNT; slot++) set(totals, slot, 0);
    for (let i = 0; i < 40_000; i++) {
      set(totals, (i * 7_919) % SLOT_COUNT, 0);
      if (i % 16 === 0) totals.write(rows);
    }
    expect(rows.of(Table.Totals)).toEqual([]);
    expectSame(rows.read(), totals);
  });

  it('uses one row for repeated writes to one slot', () => {
    const rows = new Rows();
    const totals = new TotalsTable();
    for (let i = 0; i < 1_000; i++) {
      set(totals, 5, i);
      totals.write(rows);
    }
    expect(rows.all.size).toBe(1);
  });

  it('detects a flipped bit in a block or the journal', { tags: 'slow' }, () => {
    const rows = new Rows();
    const totals = new TotalsTable();
    for (let i = 0; i < 33_000; i++) set(totals, (i * 7_919) % SLOT_COUNT, 1 + i);
    totals.write(rows);
    for (let i = 0; i < 33_000; i++) {
      set(totals, (i * 7_919) % SLOT_COUNT, 1 + i);
      if (i % 64 === 0) totals.write(rows);
    }
    totals.write(rows);
    for (const table of [Table.Totals, Table.TotalsJournal]) {
      const { key, value } = rows.of(table)[0]!;
      expect(totalsFault(key, value)).toBeNull();
      for (let bit = 0; bit < value.length * 8; bit += 101) {
        const flipped = Buffer.from(value);
        flipped[bit >>> 3]! ^= 1 << (bit & 7);
        expect(totalsFault(key, flipped), `bit ${bit} of table ${table}`).not.toBeNull();
        rows.put(key, flipped);
        expect(() => rows.read()).toThrow(/checksum|format/);
      }
      rows.put(key, value);
    }
    const [first, second] = rows.of(Table.Totals);
    expect(totalsFault(first!.key, second!.value), 'a row in another place').not.toBeNull();
  });
});
