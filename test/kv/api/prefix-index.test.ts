import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { PrefixIndex } from '../../../src/kv/api/data/prefix-index.ts';

it('finds exactly the prefixes of a key, the shortest first', async () => {
  const text = fc.string({ unit: fc.constantFrom('a', 'b', '/'), maxLength: 5 });
  await fc.assert(
    fc.property(fc.uniqueArray(text), text, (prefixes, key) => {
      const index = new PrefixIndex(prefixes.map((prefix) => [Buffer.from(prefix), prefix]));
      expect(index.matching(Buffer.from(key))).toEqual(prefixes.filter((prefix) => key.startsWith(prefix)).sort());
    }),
  );
});
