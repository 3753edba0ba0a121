/** Tests the map of binary keys against a `Map`, with a hash under which most keys collide. */
import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { type HashedRow, RowMap } from '../../../../src/raft/runtime/apply/row-map.ts';

interface Row extends HashedRow<Row> {}

const rowOf = (name: string): Row => ({ key: Buffer.from(name), hash: name.length, next: undefined });

it('keeps keys apart that have the same hash', async () => {
  const names = ['a', 'b', 'c', 'ab', 'ba', 'abc'];
  await fc.assert(
    fc.property(fc.array(fc.constantFrom(...names), { maxLength: 40, size: 'max' }), (toggled) => {
      const [map, model] = [new RowMap<Row>(), new Map<string, Row>()];
      for (const name of toggled) {
        const row = model.get(name) ?? rowOf(name);
        if (model.delete(name)) map.delete(row);
        else map.add(model.set(name, row).get(name)!);
        for (const each of names) expect(map.get(Buffer.from(each), each.length)).toBe(model.get(each));
        expect(map.size).toBe(model.size);
      }
    }),
    { numRuns: 30 },
  );
});

it('finds all rows after it has grown', () => {
  const rows = Array.from({ length: 300 }, (_, i) => ({ ...rowOf(`row ${i}`), hash: i % 100 }));
  const map = new RowMap<Row>();
  for (const row of rows) map.add(row);
  expect(rows.filter((row) => map.get(Buffer.from(row.key), row.hash) !== row)).toEqual([]);
});
