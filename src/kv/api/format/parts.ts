/**
 * Frames a sequence of byte strings.
 *
 *   parts := (length:u32le part)*
 */

/** @param start the number of bytes to leave unset before the parts */
export function encodeParts(parts: readonly Uint8Array[], start = 0): Buffer {
  const bytes = Buffer.allocUnsafe(parts.reduce((sum, part) => sum + 4 + part.length, start));
  let at = start;
  for (const part of parts) {
    bytes.set(part, bytes.writeUInt32LE(part.length, at));
    at += 4 + part.length;
  }
  return bytes;
}

/** Returns views into `bytes`, or none if it is malformed. */
export function decodeParts(bytes: Buffer): Buffer[] {
  const parts: Buffer[] = [];
  let at = 0;
  while (at + 4 <= bytes.length) {
    const end = at + 4 + bytes.readUInt32LE(at);
    parts.push(bytes.subarray(at + 4, end));
    at = end;
  }
  return at === bytes.length ? parts : [];
}
