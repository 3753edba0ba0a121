/**
 * Decodes the raw Snappy format (format_description.txt in Snappy), which LevelDB uses for a table's blocks.
 *
 *   block    := length varint, element*
 *   element  := literal | copy, told apart by the low two bits of the first byte
 */
import { ByteReader } from '../../../../raft/byte-reader.ts';

/** The number of bytes after a copy's first byte, by its kind. */
const OFFSET_BYTES = [0, 1, 2, 4];
const WORD_BYTES = 4;

/** Reads a little-endian number of up to four bytes. */
function numberAt(view: DataView, at: number, bytes: number): number {
  let value = 0;
  for (let i = bytes - 1; i >= 0; i--) value = value * 256 + view.getUint8(at + i);
  return value;
}

/**
 * Copies in ascending order, by words where possible. Most elements are too short to be worth a native call, and this
 * loop limits how fast a snapshot is checked. A copy that overlaps its own output encodes a run.
 */
function copy(source: DataView, from: number, target: DataView, at: number, length: number): void {
  let i = 0;
  if (source !== target || at - from >= WORD_BYTES)
    for (; i + WORD_BYTES <= length; i += WORD_BYTES) target.setInt32(at + i, source.getInt32(from + i, true), true);
  for (; i < length; i++) target.setUint8(at + i, source.getUint8(from + i));
}

/**
 * Throws `RangeError` on invalid input, as the views do for any access out of bounds.
 * @param scratch receives the result if it is large enough
 * @param maxBytes the result may end early once it has this size
 */
export function decodeSnappy(packed: Buffer, scratch?: Buffer, maxBytes = Number.POSITIVE_INFINITY): Buffer {
  const reader = new ByteReader(packed);
  const length = reader.varint('length');
  // An element expands to at most 64 bytes. Reject an impossible length before allocating it.
  if (length > packed.length * 64) throw new RangeError('declared length is too large');
  const out = scratch !== undefined && length <= scratch.length ? scratch.subarray(0, length) : Buffer.alloc(length);
  const source = new DataView(packed.buffer, packed.byteOffset, packed.length);
  const target = new DataView(out.buffer, out.byteOffset, length);
  let at = 0;
  for (let from = reader.offset, end = packed.length; from < end;) {
    if (at >= maxBytes) return out.subarray(0, at);
    const tag = source.getUint8(from++);
    const kind = tag & 3;
    const extraBytes = kind === 0 ? Math.max(0, (tag >>> 2) - 59) : OFFSET_BYTES[kind]!;
    const extra = numberAt(source, from, extraBytes);
    from += extraBytes;
    let count = kind === 1 ? ((tag >>> 2) & 7) + 4 : (tag >>> 2) + 1;
    if (kind === 0) {
      if (extraBytes > 0) count = extra + 1;
      copy(source, from, target, at, count);
      from += count;
    } else {
      const offset = kind === 1 ? ((tag >>> 5) << 8) | extra : extra;
      if (offset === 0) throw new RangeError('copy is out of bounds');
      copy(target, at - offset, target, at, count);
    }
    at += count;
  }
  if (at !== length) throw new RangeError('less data than declared');
  return out;
}
