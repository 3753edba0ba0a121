/** The conversion of a client's expiry times to the clock of a shard. */
import { expect, it } from 'vitest';
import { shiftOp, shiftPart } from '../../../../../src/kv/storage/store/txn/members.ts';
import { del, part, put } from '../support/commands.ts';
import { exists, get, touch, when } from '../support/transactions.ts';

const expiringAt = (expiresAtMs: number) => ({ ...put('a', 'v'), expiresAtMs });

it.each([
  { unixOffsetMs: 0, ttlMarginMs: 0, expiresAtMs: 1_000, ttlMs: 1 },
  { unixOffsetMs: 1, ttlMarginMs: 0, expiresAtMs: 999, ttlMs: 1 },
  { unixOffsetMs: -30, ttlMarginMs: 0, expiresAtMs: 1_030, ttlMs: 1 },
  { unixOffsetMs: 0, ttlMarginMs: 1, expiresAtMs: 1_000, ttlMs: 2 },
])(
  'shifts both branches by an offset of $unixOffsetMs and a margin of $ttlMarginMs',
  ({ expiresAtMs, ttlMs, ...shift }) => {
    const ops = [expiringAt(1_000), touch('b', 1)];
    const shifted = [expiringAt(expiresAtMs), touch('b', ttlMs)];
    expect(shiftPart(when([exists('a')], ops, ops.toReversed()), shift)).toEqual(
      when([exists('a')], shifted, shifted.toReversed()),
    );
  },
);

it('does not give a TTL to an operation without one', () => {
  const txn = part([put('a', 'v'), touch('b', 0), del('c'), get('d')]);
  expect(shiftPart(txn, { unixOffsetMs: 30, ttlMarginMs: 7 })).toEqual(txn);
});

it('keeps an expiry time above 0, which would mean that the key never expires', () => {
  expect(shiftOp(expiringAt(30), { unixOffsetMs: 30, ttlMarginMs: 0 })).toEqual(expiringAt(1));
});
