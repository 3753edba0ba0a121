/**
 * Frames a row with a checksum that also covers its key.
 *
 *   row := version:u8=1 crc:u32 body
 */

import { crc32cOf } from '../../../../crc.ts';
import { ByteReader } from '../../../../raft/byte-reader.ts';
import { ByteWriter } from '../../../api/format/byte-writer.ts';
import { CorruptStateError } from '../../../api/format/corrupt-state-error.ts';

const FORMAT = 1;
const BODY_AT = 5;

const checksum = (key: Buffer, row: Buffer): number => crc32cOf(row, BODY_AT, row.length, crc32cOf(key, 0, key.length));

export function writeCheckedRow(key: Buffer, writeBody: (writer: ByteWriter) => void): Buffer {
  const writer = new ByteWriter().u8(FORMAT).u32(0);
  writeBody(writer);
  const row = writer.done();
  row.writeUInt32LE(checksum(key, row), 1);
  return row;
}

/** Returns a reader of the body. Throws a `CorruptStateError` that calls the row `name`. */
export function readCheckedRow(key: Buffer, row: Buffer, name: string): ByteReader {
  if (row[0] !== FORMAT) throw new CorruptStateError(`${name} has format ${row[0]}, expected ${FORMAT}`);
  if (row.length < BODY_AT || row.readUInt32LE(1) !== checksum(key, row)) {
    throw new CorruptStateError(`checksum of ${name} does not match`);
  }
  return new ByteReader(row, BODY_AT);
}
