import { crc32c } from 'node:zlib';
import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { crc32cOf } from '../src/crc.ts';

it('computes the CRC-32C of a part of a buffer as zlib does', async () => {
  const bytes = fc.uint8Array({ maxLength: 300, size: 'max' });
  await fc.assert(
    fc.property(bytes, fc.nat(8), fc.nat(8), fc.nat(2 ** 32 - 1), (part, before, after, previous) => {
      const whole = Buffer.concat([Buffer.alloc(before, 1), part, Buffer.alloc(after, 2)]);
      expect(crc32cOf(whole, before, before + part.length, previous)).toBe(crc32c(part, previous));
    }),
  );
});
