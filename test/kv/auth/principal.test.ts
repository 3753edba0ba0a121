/** Compares the range arithmetic of grants with plain prefix matching, over all short keys of boundary bytes. */
import { expect, it } from 'vitest';
import { toRead, toWrite } from '../../../src/kv/api/access.js';
import { rangeOf } from '../../../src/kv/api/key-range.js';
import { createPrincipal, Role } from '../../../src/kv/auth/principal.js';

const upTo = (length: number): Buffer[] => [
  Buffer.alloc(0),
  ...(length === 0
    ? []
    : upTo(length - 1).flatMap((rest) => [0, 1, 0xfe, 0xff].map((byte) => Buffer.of(byte, ...rest)))),
];

it.each(upTo(2).map((prefix) => prefix.toString('hex')))('confines a read grant to the prefix "%s"', (hex) => {
  const role = new Role([
    { prefix: Buffer.from(hex, 'hex').toString('base64'), prefix_encoding: 'base64', access: 'read' },
  ]);
  const { allows } = createPrincipal({ id: null, name: '', roles: ['r'], expiresMs: null }, new Map([['r', role]]));
  const keys = upTo(3);
  const inside = keys.filter((key) => key.toString('hex').startsWith(hex));
  expect(keys.filter((key) => allows(toRead(key)))).toEqual(inside);
  expect(keys.filter((key) => allows(toWrite(key)))).toEqual([]);
  for (const kind of ['key', 'prefix'] as const) {
    expect(keys.filter((bytes) => allows(toRead(rangeOf({ kind, bytes }))))).toEqual(inside);
  }
  const ends = [null, role.read[0]!.end, ...keys];
  const ranges = keys.flatMap((start) => ends.map((end) => ({ start, end }))).filter((range) => allows(toRead(range)));
  const reached = keys.filter((key) =>
    ranges.some(({ start, end }) => key.compare(start) >= 0 && (!end || key.compare(end) < 0)),
  );
  expect(reached).toEqual(inside);
});
