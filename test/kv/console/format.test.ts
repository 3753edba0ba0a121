/** The console's relative times. */
import { expect, it } from 'vitest';
import { relativeText } from '../../../src/kv/console/lib/format.ts';

const [SECOND, MINUTE, HOUR, DAY] = [1e3, 6e4, 36e5, 864e5];

it.each([
  [999, 'now'],
  [45 * SECOND, 'in 45s'],
  [90 * SECOND - 1, 'in 1m 30s'],
  [HOUR - SECOND, 'in 60m'],
  [90 * MINUTE - SECOND, 'in 1h 30m'],
  [2 * HOUR - SECOND, 'in 2h'],
  [36 * HOUR - SECOND, 'in 1d 12h'],
  [90 * DAY - SECOND, 'in 90d'],
  [3_650 * DAY, 'in 3,650d'],
  [-89 * MINUTE, '1h 29m ago'],
])('shows an offset of %i ms as %s', (offsetMs, text) => {
  expect(relativeText(offsetMs)).toBe(text);
});
