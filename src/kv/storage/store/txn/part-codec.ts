/**
 * Encodes a transaction, or one shard's part of it. See command-fields.ts for the notation. Readers throw
 * `DecodeError`.
 *
 *   part    := traits:u8 started_ms:f64 [idempotency_key fingerprint:16] list(compare) list(op) list(op) [list(range)]
 *              [length:u16 mirrored_prefix]    -- needs feature level 6
 *   range   := a comparison as in range-codec.ts. It needs feature level 5.
 *   compare := key (0 exists:u8 | 1 revision:f64 | 2 length:u32 value)
 *   op      := 0 key | tag:u8 length:u32 command    -- a get, or a write encoded as on its own, with a zeroed header
 *   members := shift list(0 | 1 part)
 *   shift   := unix_offset_ms:f64 ttl_margin_ms:f64    -- the offset may be negative
 */

import { ByteReader, DecodeError } from '../../../../raft/byte-reader.ts';
import type { Compare, TxnOp } from '../../../api/data/keys.ts';
import { ByteWriter } from '../../../api/format/byte-writer.ts';
import { FINGERPRINT_BYTES } from '../../../api/format/idempotency-codec.ts';
import { readRangeCompare, writeRangeCompare } from '../../../api/format/range-codec.ts';
import { WRITES, WRITES_BY_TAG } from '../commands/apply-write.ts';
import {
  COMMAND_HEAD_BYTES,
  readIdempotencyKey,
  readKey,
  readList,
  Trait,
  writeIdempotencyKey,
  writeList,
} from '../format/command-fields.ts';
import { isEmpty } from '../format/txn-keys.ts';
import type { MemberParts, TimeShift, TxnPart } from '../format/txn-types.ts';

const GET_TAG = 0;

export const encodePart = (part: TxnPart): Buffer => writePart(new ByteWriter(), part).done();

export const decodePart = (bytes: Buffer): TxnPart => readPart(new ByteReader(bytes));

export function writePart(writer: ByteWriter, part: TxnPart): ByteWriter {
  const { idempotency, ranges, hasWholeFailure } = part;
  writer
    .u8(traitsOf(part) | (hasWholeFailure ? Trait.HasWholeFailure : 0) | (ranges ? Trait.HasRanges : 0))
    .f64(part.startedMs);
  if (idempotency !== null) writeIdempotencyKey(writer, idempotency.key).raw(idempotency.fingerprint);
  writeList(writer, part.compare, (compare) => writeCompare(writer, compare));
  for (const branch of [part.success, part.failure]) writeList(writer, branch, (op) => writeOp(writer, op));
  if (ranges !== undefined) writeList(writer, ranges, (range) => writeRangeCompare(writer, range));
  if (part.mirroredPrefix !== undefined) writer.bytes16(part.mirroredPrefix);
  return writer;
}

export function readPart(reader: ByteReader): TxnPart {
  const traits = reader.u8('traits');
  const hasIdempotencyKey = (traits & Trait.HasIdempotencyKey) !== 0;
  return {
    startedMs: reader.count('start time'),
    idempotency: hasIdempotencyKey
      ? { key: readIdempotencyKey(reader), fingerprint: reader.raw(FINGERPRINT_BYTES, 'fingerprint') }
      : null,
    compare: readList(reader, () => readCompare(reader)),
    success: readList(reader, () => readOp(reader)),
    failure: readList(reader, () => readOp(reader)),
    ...((traits & Trait.HasRanges) !== 0 && { ranges: readList(reader, () => readRangeCompare(reader)) }),
    ...((traits & Trait.IsOfMirror) !== 0 && { mirroredPrefix: reader.bytes16('prefix') }),
    ...((traits & Trait.LimitsStoredBytes) !== 0 && { limitsStoredBytes: true }),
    ...((traits & Trait.HasWholeFailure) !== 0 && { hasWholeFailure: true }),
  };
}

export function readNonEmptyPart(reader: ByteReader): TxnPart {
  const part = readPart(reader);
  if (isEmpty(part)) throw new DecodeError('has no keys');
  return part;
}

/** What one shard executes of a shared commit. */
export interface Members {
  readonly parts: MemberParts;
  readonly shift: TimeShift;
}

export function writeMembers(writer: ByteWriter, { parts, shift }: Members): ByteWriter {
  writeList(writeShift(writer, shift), parts, (part) => (part === null ? writer.u8(0) : writePart(writer.u8(1), part)));
  return writer;
}

export const readMembers = (reader: ByteReader): Members => ({
  shift: readShift(reader),
  parts: readList(reader, () => (reader.u8('member') === 0 ? null : readNonEmptyPart(reader))),
});

export const writeShift = (writer: ByteWriter, { unixOffsetMs, ttlMarginMs }: TimeShift): ByteWriter =>
  writer.f64(unixOffsetMs).f64(ttlMarginMs);

export function readShift(reader: ByteReader): TimeShift {
  const unixOffsetMs = reader.raw(8, 'clock offset').readDoubleLE();
  if (!Number.isSafeInteger(unixOffsetMs)) throw new DecodeError('has an invalid clock offset');
  return { unixOffsetMs, ttlMarginMs: reader.count('TTL margin') };
}

/** Lets the leader check disk space and its clock before proposing, without decoding the operations. */
export function traitsOf({ success, failure, idempotency, limitsStoredBytes, mirroredPrefix }: TxnPart): number {
  let traits = (idempotency === null ? 0 : Trait.HasIdempotencyKey) | (limitsStoredBytes ? Trait.LimitsStoredBytes : 0);
  if (mirroredPrefix !== undefined) traits |= Trait.IsOfMirror;
  for (const op of [...success, ...failure]) {
    if (op.kind !== 'get' && WRITES[op.kind].addsData) traits |= Trait.AddsData;
    if ('ttlMs' in op && op.ttlMs > 0) traits |= Trait.HasTtl;
    if ('expiresAtMs' in op) traits |= Trait.HasTtl | Trait.HasExpiryTime;
  }
  return traits;
}

export const traitsOfAll = (parts: MemberParts): number =>
  parts.reduce((traits, part) => traits | (part === null ? 0 : traitsOf(part)), 0);

function writeCompare(writer: ByteWriter, compare: Compare): void {
  writer.bytes16(compare.key);
  if ('exists' in compare) writer.u8(0).u8(Number(compare.exists));
  else if ('revision' in compare) writer.u8(1).f64(compare.revision);
  else writer.u8(2).bytes32(compare.value);
}

function readCompare(reader: ByteReader): Compare {
  const key = readKey(reader);
  const kind = reader.u8('comparison');
  if (kind === 0) return { key, exists: reader.u8('exists') === 1 };
  if (kind === 1) return { key, revision: reader.count('revision') };
  if (kind === 2) return { key, value: reader.bytes32('value') };
  throw new DecodeError(`has unknown comparison ${kind}`);
}

function writeOp(writer: ByteWriter, op: TxnOp): void {
  if (op.kind === 'get') writer.u8(GET_TAG).bytes16(op.key);
  else writer.u8(WRITES[op.kind].tag).bytes32(WRITES[op.kind].encode(op).fill(0, 0, COMMAND_HEAD_BYTES));
}

function readOp(reader: ByteReader): TxnOp {
  const tag = reader.u8('operation');
  if (tag === GET_TAG) return { kind: 'get', key: readKey(reader) };
  const definition = WRITES_BY_TAG.get(tag);
  if (definition === undefined) throw new DecodeError(`has unknown operation ${tag}`);
  return definition.decode(reader.bytes32('operation'));
}
