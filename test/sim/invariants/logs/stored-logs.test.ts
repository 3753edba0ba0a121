import { expect, it } from 'vitest';
import { UNTIMED } from '../../../../src/kv/api/format/log-stamp.ts';
import { StoredLogs } from './stored-logs.ts';

const plain = (value: number) => ({ value: Buffer.from(`${value}`) });
const counter = (value: number) => ({ ...plain(value), stamp: { ...UNTIMED, isCounter: true } });
const entry = { ...plain(0), stamp: UNTIMED };

it.each([
  [null, [plain(7), null, plain(2), counter(2), counter(5)]],
  [null, [entry, null]],
  ['went from 2 to 1', [counter(2), counter(1)]],
  ['went from 2 to 2', [counter(2), counter(2)]],
  ['was overwritten', [counter(2), plain(3)]],
  ['was removed', [counter(2), null]],
  ['was written again', [entry, plain(0)]],
  ['was written again', [entry, null, entry]],
])('reports %s', (violation, records) => {
  const logs = new StoredLogs();
  const found = records.flatMap((record) => logs.changed('k', record) ?? []);
  expect(found).toEqual(violation === null ? [] : [expect.stringContaining(violation)]);
});
