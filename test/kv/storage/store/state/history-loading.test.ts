/** Tests that searches of the history finish although they start over after each load, while it keeps growing. */
import { expect, it } from 'vitest';
import { History } from '../../../../../src/kv/storage/store/state/history.ts';
import { MemoryRows } from '../support/memory-rows.ts';

it.each<[string, (history: History, endOffset: number) => unknown]>([
  ['a read', (history) => history.read(15_000, 1)],
  ['the search for a floor', (history, endOffset) => history.floorFor({ sinceMs: 0, maxBytes: 20_000 }, endOffset)],
])('%s needs few loads', (_, query) => {
  const rows = new MemoryRows();
  const history = new History(rows);
  let index = 0;
  const grow = (count: number): void => {
    for (let i = 0; i < count; i++) {
      index += 50;
      history.beginEntry(index, 0);
      history.append({ kind: 'delete', key: Buffer.from('k'), revision: index });
      history.writeRow(0);
    }
  };
  grow(1_000);
  const { endOffset } = history;
  const loaded = new Set<string>();
  const miss = new Error('miss');
  rows.peek = (key) => {
    if (loaded.has(key.join())) return rows.get(key);
    loaded.add(key.join());
    throw miss;
  };
  for (;;) {
    try {
      return void query(history, endOffset);
    } catch (error) {
      expect(error).toBe(miss);
      expect(loaded.size).toBeLessThan(15);
      grow(10);
    }
  }
});
