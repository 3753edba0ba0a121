import { expect, it } from 'vitest';
import { shareHistory, withFork } from '../../../../src/kv/api/data/log-forks.ts';
import { formatStamp, parseStamp, stampBytes, UNTIMED } from '../../../../src/kv/api/format/log-stamp.ts';

it.each([
  ['', '', 9n, true],
  ['', ':5-100', 4n, true],
  ['', ':5-100', 5n, false],
  [':5-100', ':5-101', 5n, false],
  [':5-100', ':5-100:10-200', 9n, true],
  [':5-100:10-300', ':5-100:10-200', 10n, false],
])('compares the forks "%s" and "%s" at position %s', (a, b, position, isShared) => {
  expect([shareHistory(a, b, position), shareHistory(b, a, position)]).toEqual([isShared, isShared]);
});

it('keeps the latest forks, and vouches for no position before them', () => {
  const first = 2n ** 62n;
  let forks = '';
  for (let i = 0n; i < 10n; i++) forks = withFork(forks, first + i, 10 ** 15 - 1);
  const stamp = { ...UNTIMED, forks };
  expect(parseStamp(formatStamp(stamp))).toEqual(stamp);
  expect(stampBytes(stamp)).toBeLessThanOrEqual(256);
  expect([3n, 4n, 99n].map((i) => shareHistory(forks, forks, first + i))).toEqual([false, true, true]);
  expect(shareHistory(forks, '', 1n)).toBe(false);
});
