/**
 * The fields that transaction commands and rows share. Readers throw `DecodeError`.
 *
 *   id       := home:u32 index:f64
 *   decision := succeeded:u8 revision:f64 list(position) manifest
 *   manifest := list(position list(key)) [started_ms:f64]    -- absent if the list is empty
 */
import type { ByteReader } from '../../../../raft/byte-reader.js';
import type { ByteWriter } from '../../../api/format/byte-writer.js';
import { readList, readPosition, writeList, writePosition } from './command-fields.js';
import type { Decision, Manifest, TxnId } from './txn-types.js';

export const writeId = (writer: ByteWriter, { home, index }: TxnId): ByteWriter => writer.u32(home).f64(index);

export const readId = (reader: ByteReader): TxnId => ({ home: reader.u32('home'), index: reader.count('index') });

export function writeDecision(writer: ByteWriter, { succeeded, revision, participants, manifest }: Decision): void {
  writer.u8(Number(succeeded)).f64(revision);
  writeList(writer, participants, (position) => writePosition(writer, position));
  writeManifest(writer, manifest);
}

export const readDecision = (reader: ByteReader): Decision => ({
  succeeded: reader.u8('branch') === 1,
  revision: reader.count('revision'),
  participants: readList(reader, () => readPosition(reader)),
  ...readManifest(reader),
});

export function writeManifest(writer: ByteWriter, manifest: Manifest | undefined): void {
  writeList(writer, manifest?.parts ?? [], ({ shard, index, keys }) => {
    writeList(writePosition(writer, [shard, index]), keys, (key) => writer.bytes16(Buffer.from(key, 'latin1')));
  });
  if (manifest !== undefined) writer.f64(manifest.startedMs);
}

export function readManifest(reader: ByteReader): Pick<Decision, 'manifest'> {
  const parts = readList(reader, () => {
    const [shard, index] = readPosition(reader);
    return { shard, index, keys: readList(reader, () => reader.bytes16('key').toString('latin1')) };
  });
  return parts.length === 0 ? {} : { manifest: { parts, startedMs: reader.count('start time') } };
}
