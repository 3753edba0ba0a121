/** Tests the map of binary keys against a `Map`, with a hash under which most keys collide. */
import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { type HashedRow, RowMap } from '../../../../src/raft/runtime/apply/row-map.ts';

const rowOf = (name: string): HashedRow => ({ key: Buffer.from(name), hash: name.length });

it('keeps keys apart that have the same hash', async () => {
  const names = ['a', 'b', 'c', 'ab', 'ba', 'abc'];
  await fc.assert(
    fc.property(fc.array(fc.constantFrom(...names), { maxLength: 40, size: 'max' }), (toggled) => {
      const [map, model] = [new RowMap<HashedRow>(), new Map<string, HashedRow>()];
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
