/** Incompressible values, for tests that measure or inspect files. */

/** Returns deterministic pseudo-random bytes (xorshift). `length` must be a multiple of 4. */
export function noise(number: number, length: number): Buffer {
  const bytes = Buffer.alloc(length);
  let x = number + 1;
  for (let at = 0; at < length; at += 4) {
    x ^= x << 13;
    x ^= x >>> 17;
    x ^= x << 5;
    bytes.writeInt32LE(x, at);
  }
  return bytes;
}
