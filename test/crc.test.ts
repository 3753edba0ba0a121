import { crc32, crc32c } from '@node-rs/crc32';
import fc from 'fast-check';
import { expect, it } from 'vitest';
import { inJavaScript } from '../src/crc.js';

it.each(['crc32', 'crc32c'] as const)('computes %s in JavaScript as the native library does', (name) => {
  const inputs = fc.oneof(fc.uint8Array({ size: 'medium' }), fc.constantFrom('', 'n1,n2', 'Zoë 🙂'));
  const checksums = fc.option(fc.nat(2 ** 32 - 1), { nil: undefined });
  fc.assert(
    fc.property(inputs, checksums, (input, previous) => {
      expect(inJavaScript[name](input, previous)).toBe({ crc32, crc32c }[name](input, previous));
    }),
  );
});
