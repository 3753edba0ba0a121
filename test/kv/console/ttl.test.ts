/** How the console shows and reads a time to live. */
import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { parseDuration } from '../../../src/kv/api/text/duration.ts';
import { requestedTtl } from '../../../src/kv/console/keys/expiry-edit.ts';
import { parseTtl, ttlText } from '../../../src/kv/console/lib/ttl.ts';

it.each([
  [604_795_000, '7d'],
  [5_399_000, '1h30m'],
  [3_650 * 86_400_000, '3650d'],
  [-5, '1s'],
])('shows %i ms as %s', (ttlMs, text) => {
  expect(ttlText(ttlMs)).toBe(text);
});

it.each([
  ['1h30m', '90m'],
  [' 1h 30m ', '90m'],
  ['3h05m0s', '185m'],
  ['1m500ms', '60500ms'],
  ['7 d', '7d'],
  [' ', undefined],
])('reads "%s" as %s', (text, ttl) => {
  expect(parseTtl(text)).toBe(ttl);
});

it.each(['60', '1h30', '0s', '-1h', '1.5h', '1M', '1month', 'h', '36500d1s', `${'9'.repeat(400)}d`])(
  'refuses "%s"',
  (text) => {
    expect(() => parseTtl(text)).toThrow(/^A duration/);
  },
);

it('reads back whatever it shows', async () => {
  await fc.assert(
    fc.property(fc.integer({ min: 30_000, max: 36_500 * 86_400_000 }), (ttlMs) => {
      expect(Math.abs(parseDuration(parseTtl(ttlText(ttlMs))!)! / ttlMs - 1)).toBeLessThan(0.02);
    }),
  );
});

it('takes an empty field for a removal only if it has shown a TTL', () => {
  const shown = [{ expiresAtMs: 1 }, { expiresAtMs: null }, { expiresAtMs: 1, lease: 'l' }, null];
  expect(shown.map((key) => requestedTtl('', key))).toEqual(['', undefined, undefined, undefined]);
});
