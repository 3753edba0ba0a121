/**
 * Computes CRC32C (Castagnoli). A native call has an overhead of about 120 ns, and more with the view that it needs, so
 * short inputs use tables, four bytes at a time (Kounavis and Berry, "slicing-by-4", 2005).
 */
import { crc32c as nativeCrc32c } from '../../../crc.js';

const NATIVE_FROM_BYTES = 128;
const POLYNOMIAL = 0x82f63b78;

/** Entry `256 * n + byte` is the CRC of that byte followed by `n` zeros. */
const TABLE = new Int32Array(4 * 256).map((_, entry) => {
  let crc = entry & 0xff;
  for (let bit = 0; bit < 8 * (1 + (entry >> 8)); bit++) crc = crc & 1 ? (crc >>> 1) ^ POLYNOMIAL : crc >>> 1;
  return crc;
});

/** Returns the CRC32C of `bytes[from..to)`, continuing from `crc`. */
export function crc32cOf(bytes: Uint8Array, from: number, to: number, crc = 0): number {
  if (to - from >= NATIVE_FROM_BYTES) {
    return nativeCrc32c(from === 0 && to === bytes.length ? bytes : bytes.subarray(from, to), crc);
  }
  let c = ~crc;
  let i = from;
  for (; i + 4 <= to; i += 4) {
    c =
      TABLE[768 + ((c ^ bytes[i]!) & 0xff)]! ^
      TABLE[512 + (((c >>> 8) ^ bytes[i + 1]!) & 0xff)]! ^
      TABLE[256 + (((c >>> 16) ^ bytes[i + 2]!) & 0xff)]! ^
      TABLE[(c >>> 24) ^ bytes[i + 3]!]!;
  }
  for (; i < to; i++) c = TABLE[(c ^ bytes[i]!) & 0xff]! ^ (c >>> 8);
  return ~c >>> 0;
}
