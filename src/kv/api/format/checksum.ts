/**
 * Computes CRC32C (Castagnoli). A native call has an overhead of about 120 ns and a JavaScript table lookup costs about
 * 2 ns per byte, so short inputs use the table.
 */
import { crc32c as nativeCrc32c } from '@node-rs/crc32';

const NATIVE_FROM_BYTES = 64;
const POLYNOMIAL = 0x82f63b78;

const TABLE = new Uint32Array(256).map((_, byte) => {
  let crc = byte;
  for (let bit = 0; bit < 8; bit++) crc = crc & 1 ? (crc >>> 1) ^ POLYNOMIAL : crc >>> 1;
  return crc;
});

/** Returns the CRC32C of `bytes[from..to)`, continuing from `crc`. */
export function crc32cOf(bytes: Uint8Array, from: number, to: number, crc = 0): number {
  if (to - from >= NATIVE_FROM_BYTES) {
    return nativeCrc32c(from === 0 && to === bytes.length ? bytes : bytes.subarray(from, to), crc);
  }
  let c = ~crc;
  for (let i = from; i < to; i++) c = TABLE[(c ^ bytes[i]!) & 0xff]! ^ (c >>> 8);
  return ~c >>> 0;
}
