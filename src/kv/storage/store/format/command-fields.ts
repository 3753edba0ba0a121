/**
 * The header of a log command and the fields that several commands share. Numbers are little-endian, and `f64` is a
 * non-negative integer stored as a double. Readers throw `DecodeError`.
 *
 *   command := version:u8=1 tag:u8 timestamp_ms:f64 body    -- the module that defines a command documents its body
 *   list(x) := count:u32 x*
 *   slots   := count:u16 (first:u16 last:u16)+          -- sorted, disjoint, not adjacent
 *   key     := length:u16 bytes
 *   idempotency_key := length:u8 ascii
 *   position := shard:f64 index:f64
 */

import { type ByteReader, DecodeError } from '../../../../raft/byte-reader.ts';
import { isNormalized, type LogPosition, type SlotRange, type SlotRanges } from '../../../../shardctrl/index.ts';
import type { ByteWriter } from '../../../api/format/byte-writer.ts';
import { isIdempotencyKey } from '../../../api/format/idempotency-codec.ts';
import { checkKeyLength } from '../../../api/format/page-codec.ts';
import type { Malformed } from './types.ts';

export const COMMAND_VERSION = 1;
export const TAG_AT = 1;
export const TIMESTAMP_AT = 2;
export const COMMAND_HEAD_BYTES = 10;
export const POSITION_BYTES = 16;

/** Bits of a `traits` byte, from which the leader decides whether to admit a command without decoding it. */
export const Trait = {
  AddsData: 1,
  HasTtl: 2,
  HasIdempotencyKey: 4,
  HasExpiryTime: 8,
  LimitsStoredBytes: 16,
  HasWholeFailure: 32,
  HasRanges: 64,
  IsOfMirror: 128,
} as const;

/** Converts a `DecodeError` to a command result. Rethrows any other error. */
export function malformed(error: unknown): Malformed {
  if (error instanceof DecodeError) return { kind: 'malformed', detail: `command ${error.message}` };
  throw error;
}

export function writeList<T>(writer: ByteWriter, items: readonly T[], writeItem: (item: T) => void): void {
  writer.u32(items.length);
  for (const item of items) writeItem(item);
}

export function readList<T>(reader: ByteReader, readItem: () => T): T[] {
  const count = reader.u32('list');
  const items: T[] = [];
  for (let i = 0; i < count; i++) items.push(readItem());
  return items;
}

export function writeSlots(writer: ByteWriter, slots: SlotRanges): void {
  if (!isNormalized(slots) || slots.length === 0) throw new Error('invariant: slots must be non-empty and in order');
  writer.u16(slots.length);
  for (const [first, last] of slots) writer.u16(first).u16(last);
}

export function readSlots(reader: ByteReader): SlotRanges {
  const count = reader.u16('slots');
  const slots: SlotRange[] = [];
  for (let i = 0; i < count; i++) slots.push([reader.u16('slots'), reader.u16('slots')]);
  if (count === 0 || !isNormalized(slots)) throw new DecodeError('has an invalid slot set');
  return slots;
}

export const writePosition = (writer: ByteWriter, [shard, index]: LogPosition): ByteWriter =>
  writer.f64(shard).f64(index);

export const readPosition = (reader: ByteReader): LogPosition => [reader.count('shard'), reader.count('index')];

export function readKey(reader: ByteReader): Buffer {
  const key = reader.bytes16('key');
  checkKeyLength(key.length);
  return key;
}

export const writeIdempotencyKey = (writer: ByteWriter, idempotencyKey: string): ByteWriter =>
  writer.u8(idempotencyKey.length).raw(Buffer.from(idempotencyKey, 'latin1'));

export function readIdempotencyKey(reader: ByteReader): string {
  const idempotencyKey = reader.raw(reader.u8('idempotency key'), 'idempotency key').toString('latin1');
  if (!isIdempotencyKey(idempotencyKey)) throw new DecodeError('has an invalid idempotency key');
  return idempotencyKey;
}
