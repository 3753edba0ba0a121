/**
 * CRC-32 and CRC-32C, from a native library. On Windows that library needs the Visual C++ runtime, which comes with
 * neither Windows nor Node.js. Where it does not load, development continues with the same checksums in JavaScript.
 */
import { createRequire } from 'node:module';

/** Encodes a string as UTF-8. `previous` is the checksum of the input so far, for input that comes in parts. */
type Crc = (input: string | Uint8Array, previous?: number) => number;

function tableCrc(reversedPolynomial: number): Crc {
  const table = Int32Array.from({ length: 256 }, (_, byte) => {
    let crc = byte;
    for (let bit = 0; bit < 8; bit++) crc = crc & 1 ? reversedPolynomial ^ (crc >>> 1) : crc >>> 1;
    return crc;
  });
  return (input, previous = 0) => {
    const bytes = typeof input === 'string' ? Buffer.from(input) : input;
    let crc = ~previous;
    for (let i = 0; i < bytes.length; i++) crc = table[(crc ^ bytes[i]!) & 0xff]! ^ (crc >>> 8);
    return ~crc >>> 0;
  };
}

export const inJavaScript = { crc32: tableCrc(0xedb88320), crc32c: tableCrc(0x82f63b78) };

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
