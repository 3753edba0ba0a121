import { expect, it } from 'vitest';
import { RecentChanges } from '../../../../../src/kv/storage/store/state/recent-changes.ts';

it('reports a change or that it has forgotten it, however many others follow', () => {
  const recent = new RecentChanges();
  const find = (after: number) => recent.find('written', after, (name) => name === 'key', []);
  const write = (index: number, key: string): void => {
    recent.beginEntry(index);
    recent.addKey('written', Buffer.from(key));
  };
  write(1, 'key');
  expect([find(0), find(recent.start(1))]).toEqual(['forgotten', null]);
  write(2, 'key');
  const results = new Set();
  for (let index = 3; index < 2_500; index++) {
    write(index, 'x'.repeat(1_000));
    results.add(find(1));
  }
  expect([...results, find(1_600)]).toEqual(['written', 'forgotten', null]);
});
