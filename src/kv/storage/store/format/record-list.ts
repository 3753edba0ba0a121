/**
 * Encodes the records of a `page` command.
 *
 *   records := plain | 0xffffffff length:u32 deflate(plain)    -- RFC 1951
 *   plain   := count:u32 (length:u32 page_record)*             -- see page-codec.ts
 */
import { constants, deflateRawSync, inflateRawSync } from 'node:zlib';
import { ByteReader, DecodeError } from '../../../../raft/byte-reader.ts';
import { ByteWriter } from '../../../api/format/byte-writer.ts';
import type { PageRecord } from '../../../api/format/page-codec.ts';
import { writeList } from './command-fields.ts';

const DEFLATED = 0xffffffff;
/** Larger lists stay plain, because zlib runs on the event loop. */
const MAX_INFLATED_BYTES = 256 * 1024;

export interface RecordList {
  readonly records: readonly PageRecord[];
  readonly compress?: boolean;
}

export function writeRecords(writer: ByteWriter, { records, compress }: RecordList): void {
  const deflates = compress && records.reduce((sum, { length }) => sum + 4 + length, 4) <= MAX_INFLATED_BYTES;
  const plain = deflates ? new ByteWriter() : writer;
  writeList(plain, records, (record) => plain.bytes32(record));
  if (deflates) writer.u32(DEFLATED).bytes32(deflateRawSync(plain.done(), { level: constants.Z_BEST_SPEED }));
}

/** Throws `DecodeError`. */
export function readRecords(reader: ByteReader): RecordList {
  const count = reader.u32('list');
  if (count !== DEFLATED) return { records: readPlain(reader, count) };
  const plain = new ByteReader(inflate(reader.bytes32('list')));
  const records = readPlain(plain, plain.u32('list'));
  plain.end();
  return { records, compress: true };
}

function readPlain(reader: ByteReader, count: number): PageRecord[] {
  const records: PageRecord[] = [];
  while (records.length < count) records.push(reader.bytes32('record'));
  return records;
}

function inflate(bytes: Buffer): Buffer {
  try {
    return inflateRawSync(bytes, { maxOutputLength: MAX_INFLATED_BYTES });
  } catch {
    throw new DecodeError('has invalid compressed records');
  }
}
