/**
 * Parses LevelDB's table files (table/format.cc). Every function throws `RangeError` on corrupt input.
 *
 *   table    := block* footer               data blocks, filter block, meta index, index; each checked by its trailer
 *   block    := content, type u8, crc u32le type: 0 plain, 1 Snappy; masked CRC-32C over content and type
 *   footer   := handle handle padding magic meta index, index; 48 bytes in all; magic is 0xdb4775248b80fb57, u64le
 *   handle   := offset varint, size varint  of a block's content
 *   content  := entry* restart* count       restarts and their count are u32le; an index's values are handles
 *   entry    := shared varint, rest varint, valueLength varint, key bytes (rest), value
 */

import { ByteReader } from '../../../../raft/byte-reader.ts';
import { maskedCrc } from './record-format.ts';
import { decodeSnappy } from './snappy-decoder.ts';

export const FOOTER_BYTES = 48;
/** The type and sequence number that follow each key. Type 0 is a tombstone. */
export const KEY_TRAILER_BYTES = 8;
const TRAILER_BYTES = 5;
const MAGIC = 0xdb4775248b80fb57n;
const PLAIN = 0;
const SNAPPY = 1;

/** The location of a block, including its trailer. */
export interface Handle {
  readonly offset: number;
  readonly end: number;
}

/** Its key is the first `shared` bytes of the previous key, followed by `keyRest`. */
interface BlockEntry {
  readonly shared: number;
  readonly keyRest: Buffer;
  readonly value: Buffer;
  /** The offset after this entry in the block's content. */
  readonly end: number;
}

export const tableName = (number: number): string => `${String(number).padStart(6, '0')}.ldb`;

export function readHandle(reader: ByteReader, tableBytes: number): Handle {
  const offset = reader.varint('block offset');
  const end = offset + reader.varint('block size') + TRAILER_BYTES;
  if (end > tableBytes - FOOTER_BYTES) throw new RangeError('a block lies outside the file');
  return { offset, end };
}

export function readFooter(footer: Buffer, tableBytes: number): { metaIndex: Handle; index: Handle } {
  if (footer.length < FOOTER_BYTES) throw new RangeError('it is too short');
  if (footer.readBigUInt64LE(FOOTER_BYTES - 8) !== MAGIC) throw new RangeError('bad table magic number');
  const reader = new ByteReader(footer);
  return { metaIndex: readHandle(reader, tableBytes), index: readHandle(reader, tableBytes) };
}

export function checkBlock(block: Buffer, { offset }: Handle): void {
  if (maskedCrc(block.subarray(0, -4)) !== block.readUInt32LE(block.length - 4)) {
    throw new RangeError(`the block at byte ${offset} fails its CRC`);
  }
}

/** Checks and decompresses a data or index block, and returns the bytes of its entries. */
function entryBytes(block: Buffer, handle: Handle, scratch?: Buffer): Buffer {
  checkBlock(block, handle);
  const type = block.at(-TRAILER_BYTES);
  if (type !== PLAIN && type !== SNAPPY) throw new RangeError(`unknown compression ${type}`);
  const stored = block.subarray(0, -TRAILER_BYTES);
  const content = type === PLAIN ? stored : decodeSnappy(stored, scratch);
  const end = content.length - 4 - content.readUInt32LE(content.length - 4) * 4;
  if (end < 0) throw new RangeError('a block is too short for its restarts');
  return content.subarray(0, end);
}

/** Describes the corruption in a row, or returns null. The buffers are valid only during the call. */
export type RowCheck = (key: Buffer, value: Buffer) => string | null;

/** The decompressed block being checked, unless it is larger. */
const currentBlock = Buffer.alloc(64 * 1024);
/** The key of the row being checked. Far longer than any key in use. */
const currentKey = Buffer.alloc(64 * 1024);
/** Views of `currentKey` by length. Creating a view would cost as much as checking a small row. */
const keyViews: Buffer[] = [];

/** Checks a data block, and each of its rows that is not a deletion. */
export function checkRows(block: Buffer, handle: Handle, checkRow: RowCheck): void {
  const bytes = entryBytes(block, handle, currentBlock);
  const reader = new ByteReader(bytes);
  // `subarray` would look these up for each row, which is slow.
  const { buffer, byteOffset } = bytes;
  while (reader.remaining > 0) {
    const shared = reader.varint('shared length');
    const restBytes = reader.varint('key length');
    const valueBytes = reader.varint('value length');
    const restAt = reader.skip(restBytes, 'key');
    for (let i = 0; i < restBytes; i++) currentKey[shared + i] = bytes[restAt + i]!;
    const value = Buffer.from(buffer, byteOffset + reader.skip(valueBytes, 'value'), valueBytes);
    const keyBytes = shared + restBytes - KEY_TRAILER_BYTES;
    const type = currentKey[keyBytes];
    if (type === 0 && valueBytes === 0) continue;
    if (type !== 1) throw new RangeError('a row is neither a value nor a deletion');
    keyViews[keyBytes] ??= currentKey.subarray(0, keyBytes);
    const fault = checkRow(keyViews[keyBytes], value);
    if (fault !== null) throw new RangeError(fault);
  }
}

/** Checks, decompresses and splits a data or index block. */
export function entriesIn(block: Buffer, handle: Handle): BlockEntry[] {
  const reader = new ByteReader(entryBytes(block, handle));
  const entries: BlockEntry[] = [];
  while (reader.remaining > 0) {
    const shared = reader.varint('shared length');
    const keyBytes = reader.varint('key length');
    const valueBytes = reader.varint('value length');
    const keyRest = reader.raw(keyBytes, 'key');
    entries.push({ shared, keyRest, value: reader.raw(valueBytes, 'value'), end: reader.offset });
  }
  return entries;
}

/** Returns the size of a block's content after decompression. Does not check the block. */
export const contentBytesOf = (block: Buffer): number =>
  block.at(-TRAILER_BYTES) === SNAPPY ? new ByteReader(block).varint('length') : block.length - TRAILER_BYTES;

/** Returns the key of the entry that spans byte `at` of a data block's content. Does not check the block. */
export function keyAt(block: Buffer, at: number): Buffer {
  const stored = block.subarray(0, -TRAILER_BYTES);
  const reader = new ByteReader(block.at(-TRAILER_BYTES) === SNAPPY ? decodeSnappy(stored, undefined, 2 * at) : stored);
  for (;;) {
    const shared = reader.varint('shared length');
    const restBytes = reader.varint('key length');
    const valueBytes = reader.varint('value length');
    reader.raw(restBytes, 'key').copy(currentKey, shared);
    if (reader.offset + valueBytes >= at)
      return Buffer.from(currentKey.subarray(0, shared + restBytes - KEY_TRAILER_BYTES));
    reader.skip(valueBytes, 'value');
  }
}

/** Returns the handles in an index or meta index block. */
export const handlesIn = (block: Buffer, handle: Handle, tableBytes: number): Handle[] =>
  entriesIn(block, handle).map(({ value }) => readHandle(new ByteReader(value), tableBytes));
