import { expect, it } from 'vitest';
import { consumerKey, consumerOf, entryKey, logOf, positionOf } from '../../../../src/kv/api/data/log-keys.ts';

const LOG = Buffer.from('a/{b}');

it.each([1n, 10n, 2n ** 53n - 1n, 2n ** 53n + 1n, 2n ** 63n - 1n])('finds the position %s in its key', (position) => {
  const key = entryKey(LOG, position);
  expect([`${key}`, positionOf(LOG, key), logOf(key)]).toEqual([
    `a/{b}/${`${position}`.padStart(20, '0')}`,
    position,
    LOG,
  ]);
});

it.each(['a/{c}/00000000000000000001', 'a/{b}-00000000000000000001', 'a/{b}/0000000000000000000:', 'a/{b}/1'])(
  'takes %s for no entry of the log',
  (key) => expect(positionOf(LOG, Buffer.from(key))).toBeNull(),
);

it('recognizes only the keys of consumers', () => {
  expect(consumerOf(consumerKey(LOG, 'é'))).toEqual({ log: LOG, name: 'é' });
  for (const key of [
    'a/{b}/.consumers/',
    'a/{b}/.consumers/c/d',
    'a/.consumers/{c}',
    '.consumers/c',
    'a/{b}/consumers/c',
  ])
    expect(consumerOf(Buffer.from(key)), key).toBeNull();
});
