/**
 * Decodes the raw Snappy format (format_description.txt in Snappy), which LevelDB uses for a table's index.
 *
 *   block    := length varint, element*
 *   element  := literal | copy, told apart by the low two bits of the first byte
 */
import { ByteReader } from '../../../../raft/byte-reader.js';

function literalLength(reader: ByteReader, tag: number): number {
  const short = tag >>> 2;
  return short < 60 ? short + 1 : reader.raw(short - 59, 'literal length').readUIntLE(0, short - 59) + 1;
}

function copyOffset(reader: ByteReader, tag: number): number {
  if ((tag & 3) === 1) return ((tag >>> 5) << 8) | reader.u8('copy offset');
  return (tag & 3) === 2 ? reader.u16('copy offset') : reader.u32('copy offset');
}

/** Copies byte by byte, because an overlapping copy encodes a run. */
function copyWithin(out: Buffer, at: number, offset: number, length: number): void {
  if (offset === 0 || offset > at || at + length > out.length) throw new RangeError('copy is out of bounds');
  for (let i = 0; i < length; i++) out[at + i] = out[at + i - offset]!;
}

/** Throws `RangeError` on invalid input. */
export function decodeSnappy(packed: Buffer): Buffer {
  const reader = new ByteReader(packed);
  const length = reader.varint('length');
  // An element expands to at most 64 bytes. Reject an impossible length before allocating it.
  if (length > packed.length * 64) throw new RangeError('declared length is too large');
  const out = Buffer.alloc(length);
  let at = 0;
  while (reader.remaining > 0) {
    const tag = reader.u8('tag');
    const kind = tag & 3;
    if (kind === 0) {
      const count = literalLength(reader, tag);
      const from = reader.skip(count, 'literal');
      if (at + count > length) throw new RangeError('more data than declared');
      // Most literals are too short to be worth a native copy.
      for (let i = 0; i < count; i++) out[at++] = packed[from + i]!;
      continue;
    }
    const copied = kind === 1 ? ((tag >>> 2) & 7) + 4 : (tag >>> 2) + 1;
    copyWithin(out, at, copyOffset(reader, tag), copied);
    at += copied;
  }
  if (at !== length) throw new RangeError('less data than declared');
  return out;
}
