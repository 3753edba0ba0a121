/** The `splice` command. */
import { beforeEach, expect, it } from 'vitest';
import { decodeCommand, encodeCommand } from '../../../../../src/kv/storage/store/index.ts';
import { LEVEL_5 } from '../../../../../src/shardctrl/index.ts';
import { del, EVERYTHING, put } from '../support/commands.ts';
import { Machine } from '../support/machine.ts';

const splice = (headBytes: number, middle: string, tailBytes: number) =>
  ({ ...del('k'), kind: 'splice', headBytes, tailBytes, middle: Buffer.from(middle) }) as const;

let shard: Machine;
const lookup = () => shard.machine.lookup(Buffer.from('k'));

beforeEach(async () => {
  shard = await Machine.create();
  shard.apply({ kind: 'init', slots: EVERYTHING });
});

it('needs feature level 5', () => {
  shard.apply(put('k', 'abcd'));
  expect(shard.apply(splice(1, '', 1))).toMatchObject({ kind: 'malformed' });
});

it.each([
  [4, 'x', 0, 'abcdx'],
  [0, 'x', 4, 'xabcd'],
  [1, 'xyz', 2, 'axyzcd'],
  [1, '', 1, 'ad'],
  [0, '', 0, ''],
])('keeps %i bytes, inserts %j and keeps %i more, with the type and the expiry', (head, middle, tail, expected) => {
  shard.apply({ kind: 'set_level', level: LEVEL_5 });
  shard.apply(put('k', 'abcd', { contentType: 'a/b', ttlMs: 500 }));
  const expiresMs = shard.nowMs + 500;
  shard.nowMs += 100;
  expect(shard.apply(splice(head, middle, tail))).toEqual({ kind: 'stored', created: false, revision: 2, version: 2 });
  expect(lookup()).toMatchObject({ record: { value: Buffer.from(expected), contentType: 'a/b', expiresMs } });
});

it('keeps the lease', () => {
  shard.apply({ kind: 'set_level', level: LEVEL_5 });
  const lease = '0'.repeat(32);
  shard.apply({ ...put('k', 'abcd'), lease });
  shard.apply(splice(4, 'x', 0));
  expect(lookup()).toMatchObject({ record: { value: Buffer.from('abcdx'), lease } });
});

it('changes nothing if the value is missing or too short', () => {
  shard.apply({ kind: 'set_level', level: LEVEL_5 });
  expect(shard.apply(splice(0, 'x', 0))).toEqual({ kind: 'precondition_failed', revision: null });
  shard.apply(put('k', 'abcd'));
  expect(shard.apply(splice(3, 'x', 2))).toEqual({ kind: 'precondition_failed', revision: 1 });
  expect(lookup()).toMatchObject({ record: { value: Buffer.from('abcd') } });
});

it('pins the encoding', () => {
  const hex = '0139 0000000000001440 0000 0100 0000000000000000 0000000000000000 6b 01000000 02000000 78';
  const bytes = Buffer.from(hex.replaceAll(' ', ''), 'hex');
  expect(encodeCommand(splice(1, 'x', 2), 5)).toEqual(bytes);
  expect(decodeCommand(bytes)).toEqual({ timestampMs: 5, command: splice(1, 'x', 2) });
  expect(decodeCommand(bytes.subarray(0, -2))).toMatchObject({ kind: 'malformed' });
});
