/** The `incr` and `touch` commands. */
import { beforeEach, expect, it } from 'vitest';
import { decodeCommand, encodeCommand, levelOf } from '../../../../../src/kv/storage/store/index.ts';
import { LEVEL_4, LEVEL_5 } from '../../../../../src/shardctrl/index.ts';
import { del, EVERYTHING, idempotencyOf, put } from '../support/commands.ts';
import { Machine } from '../support/machine.ts';

const MAX = 2n ** 63n - 1n;
const incr = (by: bigint, ttlMs = 0) => ({ ...del('k'), kind: 'incr', by, ttlMs }) as const;
const touch = (ttlMs: number) => ({ ...del('k'), kind: 'touch', ttlMs }) as const;

let shard: Machine;
const lookup = () => shard.machine.lookup(Buffer.from('k'));

beforeEach(async () => {
  shard = await Machine.create();
  shard.apply({ kind: 'init', slots: EVERYTHING });
});

it('covers the whole range of 64 bits and rejects overflow', () => {
  const results = [MAX, 1n, -MAX, -MAX, -1n, -1n, 0n].map((by) => shard.apply(incr(by)));
  const totals = results.map((result) => (result.kind === 'incremented' ? BigInt(result.value) : result.kind));
  expect(totals).toEqual([MAX, 'not_a_number', 0n, -MAX, -MAX - 1n, 'not_a_number', -MAX - 1n]);
});

it.each(['', 'x', '1.5', ' 1', '1\n', '+1', '01', '0x1', `${MAX + 1n}`, `${-MAX}0`])(
  'does not increment %j',
  (value) => {
    shard.apply(put('k', value));
    expect(shard.apply(incr(-1n))).toEqual({ kind: 'not_a_number' });
    expect(lookup()).toMatchObject({ record: { value: Buffer.from(value), version: 1 } });
  },
);

it('applies the TTL of an increment only when it creates the key', () => {
  shard.apply(incr(1n, 100));
  shard.apply(incr(1n, 900));
  expect(lookup()).toMatchObject({ record: { expiresMs: shard.nowMs + 100 } });
  shard.nowMs += 100;
  expect(shard.apply(incr(1n))).toMatchObject({ value: '1', version: 1 });
  shard.apply(incr(1n, 900));
  expect(lookup()).toMatchObject({ record: { expiresMs: 0 } });
});

it('does not record a failed increment under its idempotency key', () => {
  const keyed = { ...incr(1n), idempotency: idempotencyOf('t', 1) };
  shard.apply(put('k', 'x'));
  shard.apply(keyed);
  shard.apply(put('k', '1'));
  expect(shard.apply(keyed)).toMatchObject({ kind: 'incremented', value: '2' });
});

it.each([
  [null, 1n, { max: 1n }, '1'],
  [null, 2n, { max: 1n }, 'out_of_range'],
  [null, 1n, { min: 2n }, 'out_of_range'],
  ['1', -1n, { min: 0n }, '0'],
  ['0', -1n, { min: 0n }, 'out_of_range'],
  ['0', 1n, { max: 0n }, 'out_of_range'],
  ['9', -1n, { min: 0n, max: 5n }, 'out_of_range'],
  ['9', -1n, { min: 0n }, '8'],
  [`${MAX}`, 1n, { max: MAX }, 'out_of_range'],
  [`${MAX}`, 1n, { min: 0n }, 'not_a_number'],
  ['x', 1n, { max: 0n }, 'not_a_number'],
])('adds to %s the amount %s within %o: %s', (stored, by, bounds, expected) => {
  shard.apply({ kind: 'set_level', level: LEVEL_5 });
  if (stored !== null) shard.apply(put('k', stored));
  const before = lookup();
  const result = shard.apply({ ...incr(by), ...bounds });
  if (result.kind === 'incremented') return expect(result.value).toBe(expected);
  expect([result.kind === 'refused' ? result.error.code : result.kind, lookup()]).toEqual([expected, before]);
});

it('needs level 5 only with bounds, also in a batch', () => {
  const bounded = { ...incr(1n), min: 0n };
  expect([incr(1n), bounded].map((command) => levelOf(encodeCommand(command, 0), LEVEL_4))).toEqual([LEVEL_4, LEVEL_5]);
  expect(shard.apply(bounded)).toMatchObject({ kind: 'malformed' });
  expect(shard.apply({ kind: 'batch', writes: [incr(1n), bounded] })).toMatchObject({ results: [{ value: '1' }] });
});

it('keeps value and type on touch, and does not revive an expired key', () => {
  shard.apply(put('k', '1', { contentType: 'a/b', ttlMs: 10 }));
  shard.apply(incr(1n));
  expect(shard.apply(touch(500))).toEqual({ kind: 'touched', revision: 3, version: 3 });
  const record = { value: Buffer.from('2'), contentType: 'a/b', expiresMs: shard.nowMs + 500 };
  expect(lookup()).toMatchObject({ record });
  shard.nowMs += 500;
  expect(shard.apply(touch(500))).toEqual({ kind: 'missing' });
});

it.each([
  ['0114 0000000000001440 0000 0100 0000000000000040 0000000000000000 6b feffffffffffffff', incr(-2n, 2)],
  [
    '0114 0000000000001440 0000 0100 0000000000000000 0000000000000000 6b 0100000000000000 03 ffffffffffffffff 0200000000000000',
    { ...incr(1n), min: -1n, max: 2n },
  ],
  ['0115 0000000000001440 0000 0100 0000000000000040 0000000000000000 6b', touch(2)],
])('pins the encoding %s', (hex, command) => {
  const bytes = Buffer.from(hex.replaceAll(' ', ''), 'hex');
  expect(encodeCommand(command, 5)).toEqual(bytes);
  expect(decodeCommand(bytes)).toEqual({ timestampMs: 5, command });
  expect(decodeCommand(bytes.subarray(0, -1))).toMatchObject({ kind: 'malformed' });
});
