/** The CRC-32C of a part of a buffer. For a whole buffer, use `crc32c` of `node:zlib`. */
import { crc32c } from 'node:zlib';

// The function is newer than `@types/node`.
declare module 'node:zlib' {
  function crc32c(data: string | NodeJS.ArrayBufferView, value?: number): number;
}

const REVERSED_POLYNOMIAL = 0x82f63b78;
const NATIVE_FROM_BYTES = 80;

/** Entry `256 * n + byte` is the CRC of that byte followed by `n` zeros. */
const TABLE = new Int32Array(4 * 256).map((_, entry) => {
  let crc = entry & 0xff;
  for (let bit = 0; bit < 8 * (1 + (entry >> 8)); bit++) crc = crc & 1 ? (crc >>> 1) ^ REVERSED_POLYNOMIAL : crc >>> 1;
  return crc;
});

/**
 * Returns the CRC-32C of `bytes[from..to)`, continuing from `crc`. A native call and the view that it needs take about
 * 100 ns, so short inputs use tables, four bytes at a time (Kounavis and Berry, "slicing-by-4", 2005).
 */
export function crc32cOf(bytes: Uint8Array, from: number, to: number, crc = 0): number {
  if (to - from >= NATIVE_FROM_BYTES) {
    return crc32c(from === 0 && to === bytes.length ? bytes : bytes.subarray(from, to), crc);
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
