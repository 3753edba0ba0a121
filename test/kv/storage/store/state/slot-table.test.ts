/** Tests the slot table's counters, leftovers and state hash. */
import { describe, expect, it } from 'vitest';
import { hashPair } from '../../../../../src/kv/api/format/digest.ts';
import { totalsOf } from '../../../../../src/kv/storage/store/format/slot-totals.ts';
import { FIELDS, SlotControl } from '../../../../../src/kv/storage/store/state/slot-control.ts';
import { type SlotStep, SlotTable } from '../../../../../src/kv/storage/store/state/slot-table.ts';
import type { StateEngine } from '../../../../../src/raft/index.ts';
import { MoveOutcome, SLOT_COUNT, SlotState } from '../../../../../src/shardctrl/index.ts';
import { MemoryRows } from '../support/memory-rows.ts';

/** Writes the table and loads it again. */
async function reopened(table: SlotTable): Promise<SlotTable> {
  const rows = new MemoryRows();
  table.write(rows);
  const sorted = [...rows.all.values()].sort((a, b) => Buffer.compare(a.key, b.key));
  const range: StateEngine['range'] = async ({ gte, lt }) =>
    sorted.filter(({ key }) => Buffer.compare(key, gte!) >= 0 && Buffer.compare(key, lt!) < 0);
  const read = new SlotTable();
  await read.open({ range } as StateEngine);
  return read;
}

const record = (text: string): void => hashPair(1, Buffer.from(text), Buffer.alloc(0));
function add(table: SlotTable, slot: number, text: string, isKey = true): void {
  record(text);
  table.add(slot, text.length, isKey);
}
function subtract(table: SlotTable, slot: number, text: string, isKey = true): void {
  record(text);
  table.subtract(slot, text.length, isKey);
}
const made = (steps: readonly (readonly [number, SlotStep])[]): SlotTable => {
  const table = new SlotTable();
  for (const [slot, step] of steps) table.step(slot, step);
  return table;
};

describe('SlotTable', () => {
  it('sums ranges by block exactly as by slot, after changes, clearing and reopening', async () => {
    const table = new SlotTable();
    for (let slot = 0; slot < 1_100; slot += 5) add(table, slot, `record ${slot}`, slot % 2 === 0);
    subtract(table, 300, 'record 300');
    table.clearTotals([[500, 520]]);
    const bounds = [0, 1, 255, 256, 257, 511, 512, 1_023, 1_099, SLOT_COUNT - 1];
    const ranges = bounds.flatMap((first, i) => bounds.slice(i).map((last) => [first, last] as const));
    for (const each of [table, await reopened(table)])
      for (const range of ranges) expect(each.rangeTotals([range])).toEqual(totalsOf(each, [range]));
  });

  it.each(FIELDS)('steps runs like single slots, wherever %s differs', async (field) => {
    const start = [10, 300, 767, 768, 999, 1_000].map((slot) => [slot, { [field]: 1 }] as const);
    const [byRun, bySlot] = [made(start), made(start)];
    for (const table of [byRun, bySlot]) add(table, 500, 'leftover');
    const step = { state: SlotState.Frozen, highestMove: 2 };
    const ends: number[] = [];
    byRun.control.eachRun(10, 1_000, (first, end) => {
      ends.push(end);
      byRun.step(first, step, end);
    });
    for (let slot = 10; slot < 1_000; slot++) bySlot.step(slot, step);

    expect(ends).toEqual([11, 256, 300, 301, 512, 767, 768, 769, 999, 1_000]);
    for (const table of [byRun, await reopened(byRun)]) {
      expect(table.stateHash()).toBe(bySlot.stateHash());
      expect(table.countIn(SlotState.Frozen)).toBe(990);
    }
  });

  it('counts slots by state', async () => {
    const table = made([
      [1, { state: SlotState.Own }],
      [2, { state: SlotState.Own }],
      [3, { state: SlotState.Frozen }],
      [2, { state: SlotState.Frozen }],
      [3, { outcome: MoveOutcome.Given }],
    ]);
    for (const each of [table, await reopened(table)]) {
      const counts = Object.values(SlotState).map((state) => each.countIn(state));
      expect(counts).toEqual([16_381, 1, 0, 2, 0]);
    }
  });

  it('reports a move that no slot refers to any more', async () => {
    const table = made([
      [1, { highestMove: 5 }],
      [2, { highestMove: 5 }],
      [3, { highestMove: 4 }],
    ]);
    for (const each of [table, await reopened(table)]) {
      expect(each.step(1, { highestMove: 5 })).toBe(0);
      expect(each.step(1, { highestMove: 6 })).toBe(0);
      expect(each.step(3, { highestMove: 6 })).toBe(4);
      expect(each.step(2, { highestMove: 6 })).toBe(5);
      expect(each.step(9, { highestMove: 1 })).toBe(0);
      expect(each.step(2, { highestMove: 7 })).toBe(0);
      expect(() => each.step(2, { highestMove: 6 })).toThrow('the highest move of slot 2 fell from 7 to 6');
    }
  });

  it('adds up totals over inclusive ranges', () => {
    const table = new SlotTable();
    const alone = new SlotTable();
    for (const each of [table, alone]) add(each, 5, 'key');
    add(table, 4, 'a');
    add(table, 7, 'token', false);
    add(table, 8, 'bc');
    expect(table.rangeTotals([[5, 7]])).toMatchObject({ keys: 1, bytes: 8, idempotencyRecords: 1 });
    const both = [
      [4, 4],
      [7, 8],
    ] as const;
    expect(table.rangeTotals(both)).toMatchObject({ keys: 2, bytes: 8, idempotencyRecords: 1 });
    expect(table.rangeTotals([[5, 6]])).toEqual(alone.rangeTotals([[0, 16_383]]));
    expect(table.rangeTotals([])).toEqual({ keys: 0, bytes: 0, digest: '0'.repeat(32), idempotencyRecords: 0 });
  });

  it('treats negative totals as corruption', () => {
    const table = new SlotTable();
    expect(() => subtract(table, 1, 'key')).toThrow('totals of slot 1 fell below zero');
    const other = new SlotTable();
    add(other, 1, 'a', true);
    add(other, 1, 'b', false);
    record('a');
    expect(() => other.subtract(1, 100, true)).toThrow('totals of slot 1 fell below zero');
  });
});

describe('slot state hash', () => {
  it('depends on every field', () => {
    const steps: SlotStep[] = [
      { state: SlotState.Own },
      { state: SlotState.Exporting },
      { outcome: MoveOutcome.Aborted },
      { outcome: MoveOutcome.Undone },
      { move: 1 },
      { highestMove: 1 },
      { state: SlotState.Own, freezeRound: 1 },
      { state: SlotState.Own, fencedRound: 1 },
      { state: SlotState.Own, outcome: MoveOutcome.Installed },
    ];
    const tables = [new SlotTable(), ...[1, 2].flatMap((slot) => steps.map((step) => made([[slot, step]])))];
    for (const [slot, text, isKey] of [
      [1, 'a', true],
      [1, 'a', false],
      [1, 'b', true],
      [2, 'a', true],
    ] as const) {
      for (const state of [SlotState.None, SlotState.Own]) {
        const table = made([[slot, { state }]]);
        add(table, slot, text, isKey);
        tables.push(table);
      }
    }
    const hashes = tables.map((table) => table.stateHash());
    expect(new Set(hashes).size).toBe(tables.length);
    expect(hashes[0]).toBe('0'.repeat(32));
  });

  it('does not depend on how the state was reached', async () => {
    const straight = made([
      [1, { state: SlotState.Own }],
      [2, { state: SlotState.Own }],
    ]);
    const expected = straight.stateHash();
    expect(straight.stateHash()).toBe(expected);
    const winding = made([[1, { state: SlotState.Frozen, fencedRound: 3, freezeRound: 2, move: 4 }]]);
    winding.stateHash();
    winding.step(3, { state: SlotState.Importing });
    add(winding, 2, 'a');
    winding.stateHash();
    subtract(winding, 2, 'a');
    winding.step(1, { state: SlotState.Own, fencedRound: 0, freezeRound: 0, move: 0 });
    winding.step(2, { state: SlotState.Own });
    winding.step(3, { state: SlotState.None });
    expect(winding.stateHash()).toBe(expected);
    expect((await reopened(winding)).stateHash()).toBe(expected);
    expect((await reopened(straight)).stateHash()).toBe(expected);
    // A cached hash must give the same result.
    expect(
      made([
        [2, { state: SlotState.Own }],
        [1, { state: SlotState.Own }],
      ]).stateHash(),
    ).toBe(expected);
  });
});

describe('slot comparison', () => {
  it.each(['state', 'outcome', 'move', 'highestMove', 'freezeRound', 'fencedRound'] as const)(
    'detects a change of %s',
    (field) => {
      const control = new SlotControl();
      control[field][5] = 1;
      const copy = control.copy();
      expect(copy.slotEquals(control, 5)).toBe(true);
      control[field][5] = 2;
      expect([copy.slotEquals(control, 4), copy.slotEquals(control, 5)]).toEqual([true, false]);
    },
  );

  it('hashes each total of an otherwise empty slot', () => {
    const hashes = [null, 'keys', 'bytes', 'idempotency', 0, 1, 2, 3].map((total) => {
      const table = new SlotTable();
      if (typeof total === 'number') table.digest[4 * (SLOT_COUNT - 1) + total] = 1;
      else if (total !== null) table[total as 'keys'][SLOT_COUNT - 1] = 1;
      table.step(SLOT_COUNT - 1, { state: SlotState.Own });
      return table.stateHash();
    });
    expect(new Set(hashes).size).toBe(hashes.length);
  });

  it('hashes a slot that is blank again to zero', () => {
    const table = new SlotTable();
    for (const state of [SlotState.Importing, SlotState.None]) {
      for (const slot of [5, 4]) {
        table.step(slot, { state });
        table.stateHash();
      }
    }
    expect(table.stateHash()).toBe(new SlotTable().stateHash());
  });
});
