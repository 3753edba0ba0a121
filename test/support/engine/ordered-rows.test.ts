import { describe, expect, it } from 'vitest';
import { SeededRandom } from '../../../src/seeded-random.ts';
import { OrderedRows } from './ordered-rows.ts';

describe('OrderedRows', () => {
  it('finds every row after the leftmost leaves are emptied and refilled', () => {
    const key = (n: number): Buffer => Buffer.from(String(n).padStart(6, '0'));
    const rows = new OrderedRows();
    for (let n = 0; n < 400; n++) rows.put(key(n * 1000), Buffer.from('old'));
    for (let n = 0; n < 100; n++) rows.delete(key(n * 1000));
    // Insert below the first child's bound, shuffled so that it splits in the middle.
    const random = new SeededRandom(1);
    const fresh = random.shuffle(Array.from({ length: 300 }, (_, i) => i * 100 + 1));
    for (const n of fresh) rows.put(key(n), Buffer.from('new'));
    const seen: string[] = [];
    rows.scan(Buffer.alloc(0), null, (found) => seen.push(found.toString()) > 0);
    expect(seen).toHaveLength(600);
    for (const n of fresh) expect(rows.get(key(n))?.toString()).toBe('new');
  });
});
