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
 */

import { ByteReader, DecodeError } from '../../../../raft/byte-reader.ts';
import { mustFree } from '../../../api/data/growth-limits.ts';
import type { Compare, TxnOp } from '../../../api/data/keys.ts';
import { ByteWriter } from '../../../api/format/byte-writer.ts';
import { FINGERPRINT_BYTES } from '../../../api/format/idempotency-codec.ts';
import { readRangeCompare, writeRangeCompare } from '../../../api/format/range-codec.ts';
import { attachment } from '../../../api/memoize.ts';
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
import { readShift, writeShift } from '../format/txn-codec.ts';
import { isEmpty } from '../format/txn-keys.ts';
import type { MemberParts, TimeShift, TxnPart } from '../format/txn-types.ts';

const GET_TAG = 0;

/** The bytes that a part or a write was decoded from. They are copied wherever it is forwarded or stored. */
const received = attachment<TxnPart | TxnOp, Buffer>();

export const encodePart = (part: TxnPart): Buffer => writePart(new ByteWriter(), part).done();

export const decodePart = (bytes: Buffer): TxnPart => readPart(new ByteReader(bytes));

export function writePart(writer: ByteWriter, part: TxnPart): ByteWriter {
  const bytes = received.get(part);
  if (bytes !== undefined) return writer.raw(bytes);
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
  const { offset } = reader;
  const traits = reader.u8('traits');
  const part: { -readonly [Field in keyof TxnPart]: TxnPart[Field] } = {
    startedMs: reader.count('start time'),
    idempotency:
      traits & Trait.HasIdempotencyKey
        ? { key: readIdempotencyKey(reader), fingerprint: reader.raw(FINGERPRINT_BYTES, 'fingerprint') }
        : null,
    compare: readList(reader, () => readCompare(reader)),
    success: readList(reader, () => readOp(reader)),
    failure: readList(reader, () => readOp(reader)),
  };
  if (traits & Trait.HasRanges) part.ranges = readList(reader, () => readRangeCompare(reader));
  if (traits & Trait.IsOfMirror) part.mirroredPrefix = reader.bytes16('prefix');
  if (traits & Trait.LimitsStoredBytes) part.limitsStoredBytes = true;
  if (traits & Trait.HasWholeFailure) part.hasWholeFailure = true;
  received.set(part, reader.since(offset));
  return part;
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

/** Lets the leader check disk space and its clock before proposing, without decoding the operations. */
export function traitsOf({ success, failure, idempotency, limitsStoredBytes, mirroredPrefix }: TxnPart): number {
  let traits = (idempotency === null ? 0 : Trait.HasIdempotencyKey) | (limitsStoredBytes ? Trait.LimitsStoredBytes : 0);
  if (mirroredPrefix !== undefined) traits |= Trait.IsOfMirror;
  return failure.reduce(addTraits, success.reduce(addTraits, traits));
}

const addTraits = (traits: number, op: TxnOp): number =>
  traits |
  (op.kind !== 'get' && WRITES[op.kind].addsData && !mustFree(op.limits) ? Trait.AddsData : 0) |
  ('ttlMs' in op && op.ttlMs > 0 ? Trait.HasTtl : 0) |
  ('expiresAtMs' in op ? Trait.HasTtl | Trait.HasExpiryTime : 0);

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
  if (op.kind === 'get') return void writer.u8(GET_TAG).bytes16(op.key);
  const { tag, encode } = WRITES[op.kind];
  writer.u8(tag).bytes32(received.get(op) ?? encode(op).fill(0, 0, COMMAND_HEAD_BYTES));
}

function readOp(reader: ByteReader): TxnOp {
  const tag = reader.u8('operation');
  if (tag === GET_TAG) return { kind: 'get', key: readKey(reader) };
  const definition = WRITES_BY_TAG.get(tag);
  if (definition === undefined) throw new DecodeError(`has unknown operation ${tag}`);
  const bytes = reader.bytes32('operation');
  const op = definition.decode(bytes);
  received.set(op, bytes);
  return op;
}
