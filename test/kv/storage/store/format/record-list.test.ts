import { deflateRawSync } from 'node:zlib';
import { expect, it } from 'vitest';
import { ByteWriter } from '../../../../../src/kv/api/format/byte-writer.ts';
import { readRecords } from '../../../../../src/kv/storage/store/format/record-list.ts';
import { ByteReader, DecodeError } from '../../../../../src/raft/byte-reader.ts';

const listOf = (bytes: number) => new ByteWriter().u32(1).bytes32(Buffer.alloc(bytes));
const read = (deflated: Buffer) =>
  readRecords(new ByteReader(new ByteWriter().u32(0xffffffff).bytes32(deflated).done()));

it('reads a compressed list', () => {
  expect(read(deflateRawSync(listOf(9).done())).records).toEqual([Buffer.alloc(9)]);
});

it.each([
  ['is truncated', deflateRawSync(listOf(9).done()).subarray(0, 4)],
  ['has trailing bytes', deflateRawSync(listOf(9).u8(0).done())],
  ['inflates beyond the limit', deflateRawSync(listOf(300_000).done())],
])('rejects a compressed list that %s', (_, deflated) => {
  expect(() => read(deflated)).toThrow(DecodeError);
});
