/**
 * The fields that transaction commands and rows share. Readers throw `DecodeError`.
 *
 *   id       := home:u32 index:f64
 *   decision := succeeded:u8 revision:f64 list(position)
 */
import type { ByteReader } from '../../../../raft/byte-reader.js';
import type { ByteWriter } from '../../../api/format/byte-writer.js';
import { readList, readPosition, writeList, writePosition } from './command-fields.js';
import type { Decision, TxnId } from './txn-types.js';

export const writeId = (writer: ByteWriter, { home, index }: TxnId): ByteWriter => writer.u32(home).f64(index);

export const readId = (reader: ByteReader): TxnId => ({ home: reader.u32('home'), index: reader.count('index') });

export function writeDecision(writer: ByteWriter, { succeeded, revision, participants }: Decision): void {
  writer.u8(Number(succeeded)).f64(revision);
  writeList(writer, participants, (position) => writePosition(writer, position));
}

export const readDecision = (reader: ByteReader): Decision => ({
  succeeded: reader.u8('branch') === 1,
  revision: reader.count('revision'),
  participants: readList(reader, () => readPosition(reader)),
});
