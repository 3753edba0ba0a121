/**
 * CRC-32 and CRC-32C, from a native library. On Windows that library needs the Visual C++ runtime, which comes with
 * neither Windows nor Node.js. Where it does not load, development continues with the same checksums in JavaScript.
 */
import { createRequire } from 'node:module';

/** Encodes a string as UTF-8. `previous` is the checksum of the input so far, for input that comes in parts. */
type Crc = (input: string | Uint8Array, previous?: number) => number;

/** Entry `256 * n + byte` is the CRC of that byte followed by `n` zeros. */
const tableOf = (reversedPolynomial: number): Int32Array =>
  new Int32Array(4 * 256).map((_, entry) => {
    let crc = entry & 0xff;
    for (let bit = 0; bit < 8 * (1 + (entry >> 8)); bit++) crc = crc & 1 ? (crc >>> 1) ^ reversedPolynomial : crc >>> 1;
    return crc;
  });
const CRC32C_TABLE = tableOf(0x82f63b78);

function tableCrc(table: Int32Array): Crc {
  return (input, previous = 0) => {
    const bytes = typeof input === 'string' ? Buffer.from(input) : input;
    let crc = ~previous;
    for (let i = 0; i < bytes.length; i++) crc = table[(crc ^ bytes[i]!) & 0xff]! ^ (crc >>> 8);
    return ~crc >>> 0;
  };
}

export const inJavaScript = { crc32: tableCrc(tableOf(0xedb88320)), crc32c: tableCrc(CRC32C_TABLE) };

function load(): typeof inJavaScript {
  try {
    return createRequire(import.meta.url)('@node-rs/crc32');
  } catch (error) {
    // A broken installation must not silently slow down a production node.
    if (process.platform === 'linux') throw error;
    return inJavaScript;
  }
}

export const { crc32, crc32c } = load();

const NATIVE_FROM_BYTES = 128;

/**
 * Returns the CRC-32C of `bytes[from..to)`, continuing from `crc`. A native call has an overhead of about 120 ns, and more
 * with the view that it needs, so short inputs use tables, four bytes at a time (Kounavis and Berry, "slicing-by-4", 2005).
 */
export function crc32cOf(bytes: Uint8Array, from: number, to: number, crc = 0): number {
  if (to - from >= NATIVE_FROM_BYTES) {
    return crc32c(from === 0 && to === bytes.length ? bytes : bytes.subarray(from, to), crc);
  }
  let c = ~crc;
  let i = from;
  for (; i + 4 <= to; i += 4) {
    c =
      CRC32C_TABLE[768 + ((c ^ bytes[i]!) & 0xff)]! ^
      CRC32C_TABLE[512 + (((c >>> 8) ^ bytes[i + 1]!) & 0xff)]! ^
      CRC32C_TABLE[256 + (((c >>> 16) ^ bytes[i + 2]!) & 0xff)]! ^
      CRC32C_TABLE[(c >>> 24) ^ bytes[i + 3]!]!;
  }
  for (; i < to; i++) c = CRC32C_TABLE[(c ^ bytes[i]!) & 0xff]! ^ (c >>> 8);
  return ~c >>> 0;
}
