/** Compares the range arithmetic of grants with plain prefix matching, over all short keys of boundary bytes. */
import { expect, it } from 'vitest';
import { toRead, toWrite } from '../../../src/kv/api/auth/access.ts';
import { rangeOf } from '../../../src/kv/api/data/key-range.ts';
import { createPrincipal, Role } from '../../../src/kv/auth/principal.ts';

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

it('allows the union of nested and disjoint grants', () => {
  const prefixes = upTo(2).map((prefix) => prefix.toString('hex'));
  for (let step = 2; step < 9; step++) {
    const granted = prefixes.filter((_, i) => i % step === 1).reverse();
    const grants = granted.map((hex, i) => ({
      prefix: Buffer.from(hex, 'hex').toString('base64'),
      prefix_encoding: 'base64' as const,
      access: i % 2 === 0 ? ('readwrite' as const) : ('read' as const),
    }));
    const roles = new Map([['r', new Role(grants)]]);
    const { allows } = createPrincipal({ id: null, name: '', roles: ['r'], expiresMs: null }, roles);
    for (const bytes of upTo(3)) {
      const covers = (hex: string): boolean => bytes.toString('hex').startsWith(hex);
      expect(allows(toRead(rangeOf({ kind: 'prefix', bytes })))).toBe(granted.some(covers));
      expect(allows(toWrite(bytes))).toBe(granted.some((hex, i) => i % 2 === 0 && covers(hex)));
    }
  }
});
