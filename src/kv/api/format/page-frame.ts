/**
 * Frames a page of a backup on its way from a replica to the command. Numbers are little-endian.
 *
 *   frame := keys:u32 cursor_length:u16 cursor records    -- the cursor is empty on the last page
 *
 * Two kinds of page use the head differently. In a lookup, `keys` is the number of requested keys that were read. In a
 * page of changes, the first `keys` records lack their large values, and the cursor is a log index in decimal.
 */
import { joinRecords } from './backup-page.ts';
import type { PageRecord } from './page-codec.ts';

const HEAD_BYTES = 6;
const NO_CURSOR = Buffer.alloc(0);

interface Page {
  readonly records: readonly PageRecord[];
  /** The number of records that are keys. */
  readonly keys: number;
  /** Null after the last page. */
  readonly next: Buffer | null;
}

export function encodeFrame({ keys, next, records }: Page): Buffer {
  const cursor = next ?? NO_CURSOR;
  const head = Buffer.allocUnsafe(HEAD_BYTES);
  head.writeUInt32LE(keys, 0);
  head.writeUInt16LE(cursor.length, 4);
  return Buffer.concat([head, cursor, joinRecords(records)]);
}

/** Returns the cursor in base64url, and the records as they are stored in a backup. */
export function decodeFrame(frame: Buffer): { keys: number; cursor: string; records: Buffer } {
  const recordsAt = HEAD_BYTES + frame.readUInt16LE(4);
  const cursor = frame.toString('base64url', HEAD_BYTES, recordsAt);
  return { keys: frame.readUInt32LE(0), cursor, records: frame.subarray(recordsAt) };
}
