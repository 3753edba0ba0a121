import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { CorruptStateError } from '../../../../../src/kv/api/format/corrupt-state-error.ts';
import { decodeEvents } from '../../../../../src/kv/storage/store/index.ts';
import { rowFault } from '../../../../../src/kv/storage/store/row-faults.ts';
import { History } from '../../../../../src/kv/storage/store/state/history.ts';
import { MemoryRows } from '../support/memory-rows.ts';

const key = Buffer.from('k');

function opened(rows: MemoryRows): History {
  const history = new History(rows);
  history.open();
  return history;
}

/** One event and one round per entry, a millisecond apart. */
function filled(count: number, rows = new MemoryRows()): History {
  const history = opened(rows);
  for (let index = 1; index <= count; index++) {
    history.beginEntry(index, index);
    history.append({ kind: 'delete', key, revision: index });
    history.writeRow(index);
  }
  return history;
}

function indexesAfter(history: History, after: number): number[] {
  const { events, through } = history.read(after, 50);
  const indexes = decodeEvents(events).flatMap(({ index }) => (index > after ? [index] : []));
  return through === null ? indexes : [...indexes, ...indexesAfter(history, through)];
}

describe('History', () => {
  it('does not accept an event for an entry whose row has ended', () => {
    expect(() => filled(1).append({ kind: 'delete', key, revision: 2 })).toThrow('invariant');
  });

  it('returns the events after any index above the floor, whatever the rounds, trims and restarts', {
    tags: 'slow',
  }, async () => {
    const entry = fc.record({ events: fc.nat(2), step: fc.constantFrom('none', 'round', 'round', 'restart', 'trim') });
    await fc.assert(
      fc.property(fc.array(entry, { size: 'medium' }), (entries) => {
        const rows = new MemoryRows();
        let history = opened(rows);
        let floor = 0;
        const all: number[] = [];
        for (const [i, { events, step }] of entries.entries()) {
          history.beginEntry(i + 1, 0);
          for (let n = 0; n < events; n++) history.append({ kind: 'expire', key, revision: all.push(i + 1) });
          if (step === 'trim') {
            floor = Math.floor(i / 2);
            history.trim(floor, 0);
          } else if (step !== 'none') history.writeRow(0);
          if (step === 'restart') history = opened(rows);
        }
        history.writeRow(0);
        expect(history.floor).toBe(floor);
        for (let after = floor; after <= entries.length; after++) {
          expect(indexesAfter(history, after)).toEqual(all.filter((index) => index > after));
        }
        history.trim(entries.length, 0);
        expect([history.bytes, rows.all.size]).toEqual([0, 1]);
      }),
    );
  });

  it('finds the floor for a limit on age or size, and approaches it in bounded steps', () => {
    const history = filled(2_000);
    const maxBytes = history.bytes;
    expect(history.exceeds({ sinceMs: 1, maxBytes })).toBe(false);
    expect(history.floorFor({ sinceMs: 11, maxBytes })).toBe(10);
    expect(history.floorFor({ sinceMs: 11, maxBytes: maxBytes / 4 })).toBe(1_500);
    expect([history.stepTowards(10), history.stepTowards(1_500)]).toEqual([10, 1_025]);
  });

  it('has a stable row format', () => {
    const rows = new MemoryRows();
    filled(2, rows).trim(1, 0);
    expect(
      [...rows.all].map(([name, { value }]) => [name, value.toString('hex').match(/.{1,80}/g)].flat()),
    ).toMatchInlineSnapshot(`
      [
        [
          "1b0000000000000001",
          "019daeceb9000000000000f03f000000000000004000000000000000400000000000804c40030000",
          "00000000004001006b0000000000000040",
        ],
        [
          "1b",
          "01b3a1693c000000000000f03f000000000000f03f",
        ],
      ]
    `);
  });

  it('detects a corrupt or missing row', () => {
    const rows = new MemoryRows();
    const history = filled(3, rows);
    const row = [...rows.all.values()][1]!;
    row.value[row.value.length - 1]! ^= 1;
    expect(rowFault(row.key, row.value)).toContain('checksum');
    expect(() => history.read(0, 1_000)).toThrow(CorruptStateError);
    rows.delete(row.key);
    expect(() => history.read(0, 1_000)).toThrow(CorruptStateError);
  });
});
