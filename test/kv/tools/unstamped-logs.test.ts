/** Which keys an export takes for entries that were appended after it had read their counter. */
import { expect, it } from 'vitest';
import type { ListedKey, QuorateClient } from '../../../src/kv/client/index.ts';
import { LateEntries } from '../../../src/kv/tools/logs/unstamped-logs.ts';

const item = (key: string, value: string, revision: number) =>
  ({ key: Buffer.from(key), value: Buffer.from(value), revision: String(revision) }) as ListedKey;
const entry = (log: string, position: number, revision: number): ListedKey =>
  item(`${log}/${String(position).padStart(20, '0')}`, 'v', revision);

it.each<[string, ListedKey[], string | null, number, string?]>([
  [
    'later appends',
    [item('{a}', '1', 5), item('{a}-b', '7', 2), entry('{a}', 1, 5), entry('{a}', 2, 6), entry('{a}', 3, 7)],
    '3',
    3,
  ],
  ['a log that was created meanwhile', [entry('{a}', 1, 5), entry('{a}', 2, 6)], '2', 0],
  ['entries whose counter is outside the prefix', [entry('{a}', 1, 5)], '1', 1, '{a}/'],
  ['entries without a counter', [entry('{a}', 1, 5), entry('{a}', 2, 6)], null, 2],
  ['keys that the number above them does not count', [item('{a}', '1', 5), entry('{a}', 900, 6)], '2', 2],
  ['keys that are older than the number above them', [item('{a}', '1', 5), entry('{a}', 2, 4)], '2', 2],
  ['keys without a hash tag', [item('a', '1', 5), entry('a', 2, 6)], '2', 2],
])('handles %s', async (_, items, counterNow, keptCount, prefix = '') => {
  const client = { get: async () => counterNow && { value: Buffer.from(counterNow) } } as unknown as QuorateClient;
  const late = new LateEntries(client, Buffer.from(prefix));
  const kept: ListedKey[] = [];
  for (const each of items) kept.push(...(await late.omitFrom([each])));
  expect(kept).toEqual(items.slice(0, keptCount));
});
