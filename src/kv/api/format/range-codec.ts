/**
 * Encodes ranges and their comparisons, for the log and for fingerprints. Readers throw `DecodeError`.
 *
 *   range   := start (0 | 1 end)    -- each bound is length:u16 bytes
 *   compare := range (0 | 1 | 2 count:u32 sum:16)    -- 0: has no key, 1: has a key
 */
import { type ByteReader, DecodeError } from '../../../raft/byte-reader.ts';
import type { KeyRange, RangeCompare } from '../data/keys.ts';
import { RESERVED_START } from '../data/reserved-keys.ts';
import type { ByteWriter } from './byte-writer.ts';

const HAS_TALLY = 2;
const SUM_BYTES = 16;

export const writeRange = (writer: ByteWriter, { start, end }: KeyRange): ByteWriter =>
  end === null ? writer.bytes16(start).u8(0) : writer.bytes16(start).u8(1).bytes16(end);

export function readRange(reader: ByteReader): KeyRange {
  const [start, end] = [reader.bytes16('start'), reader.u8('end') === 0 ? null : reader.bytes16('end')];
  // A longer bound could reach the reserved keys.
  if (Math.max(start.length, end?.length ?? 0) > RESERVED_START.length) throw new DecodeError('has an overlong bound');
  return { start, end };
}

export function writeRangeCompare(writer: ByteWriter, compare: RangeCompare): ByteWriter {
  writeRange(writer, compare);
  if ('exists' in compare) return writer.u8(Number(compare.exists));
  return writer.u8(HAS_TALLY).u32(compare.count).raw(Buffer.from(compare.sum, 'hex'));
}

export function readRangeCompare(reader: ByteReader): RangeCompare {
  const range = readRange(reader);
  const kind = reader.u8('comparison');
  if (kind < HAS_TALLY) return { ...range, exists: kind === 1 };
  if (kind > HAS_TALLY) throw new DecodeError(`has unknown comparison ${kind}`);
  return { ...range, count: reader.u32('count'), sum: reader.raw(SUM_BYTES, 'sum').toString('hex') };
}
