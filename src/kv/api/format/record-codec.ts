/**
 * Encodes the stored record of a key. Numbers are little-endian, and `f64` is an integer stored as a double.
 *
 *   record := format:u8 type:u8 slot:u16 head_crc:u32 value_crc:u32 value_length:u32
 *             revision:f64 version:f64 expires_ms:f64 [text] [lease | stamp] value
 *   text   := length:u16 utf8    -- the content type, if `type` is 255 (see content-type.ts)
 *   lease  := length:u8 ascii    -- the name of the key's lease, if `format` is 2 instead of 1
 *   stamp                        -- see log-stamp.ts, if `format` is 3. Needs feature level 6.
 *
 * Format 4 is format 1 for a record that does not share its revision, so it is not the counter of a log. It needs feature
 * level 6. It only saves a lookup, so digests ignore it and backups have format 1.
 *
 * `head_crc` covers the key and the header, so it also detects a record stored under the wrong key. The value has its
 * own CRC32C, so overwriting or deleting a record need not checksum it. Accessors expect a row that passed `headFault`.
 */

import { crc32cOf } from '../../../crc.ts';
import type { KvRecord } from '../data/keys.ts';
import { contentTypeCode, contentTypeOfCode, EXPLICIT_TYPE, MAX_CONTENT_TYPE_BYTES } from './content-type.ts';
import { CorruptStateError } from './corrupt-state-error.ts';
import { hashPair } from './digest.ts';
import { clearLocal, type LogStamp, readStamp, stampBytes, stampBytesAt, writeStamp } from './log-stamp.ts';

const FORMAT = 1;
const LEASED_FORMAT = 2;
const STAMPED_FORMAT = 3;
const UNSHARED_FORMAT = 4;
const HEAD_CRC_AT = 4;
const VALUE_CRC_AT = 8;
const VALUE_LENGTH_AT = 12;
const REVISION_AT = 16;
const VERSION_AT = 24;
const EXPIRES_AT = 32;
const TEXT_AT = 40;
const RECORD_SEED = 0x51ab0de5;
/** The longest header, with a content type and a lease. */
export const MAX_HEAD_BYTES = TEXT_AT + 2 + MAX_CONTENT_TYPE_BYTES + 1 + 255;

type RecordFields = Omit<KvRecord, 'value'> & { readonly slot: number; readonly isUnshared?: boolean };

/** A value, or its pieces in order, which saves joining them before they are copied into the row. */
export type ValueSource = Uint8Array | Uint8Array[];

/** Returns a row that has the value, and room for a header before it. */
function rowWith(value: ValueSource, valueAt: number): Buffer {
  if (Array.isArray(value)) return Buffer.concat([Buffer.alloc(valueAt), ...value]);
  const row = Buffer.allocUnsafe(valueAt + value.length);
  row.set(value, valueAt);
  return row;
}

export function encodeRecord(key: Uint8Array, fields: RecordFields, source: ValueSource): Buffer {
  const type = contentTypeCode(fields.contentType);
  const textLength = type === EXPLICIT_TYPE ? Buffer.byteLength(fields.contentType) : 0;
  const { lease, stamp } = fields;
  const leaseAt = type === EXPLICIT_TYPE ? TEXT_AT + 2 + textLength : TEXT_AT;
  const valueAt = leaseAt + (lease !== undefined ? 1 + lease.length : stamp !== undefined ? stampBytes(stamp) : 0);
  const row = rowWith(source, valueAt);
  const value = Array.isArray(source) ? row.subarray(valueAt) : source;
  const plainFormat = fields.isUnshared ? UNSHARED_FORMAT : FORMAT;
  row[0] = lease !== undefined ? LEASED_FORMAT : stamp !== undefined ? STAMPED_FORMAT : plainFormat;
  row[1] = type;
  row[2] = fields.slot & 0xff;
  row[3] = fields.slot >>> 8;
  row.writeUInt32LE(crc32cOf(value, 0, value.length), VALUE_CRC_AT);
  row.writeUInt32LE(value.length, VALUE_LENGTH_AT);
  row.writeDoubleLE(fields.revision, REVISION_AT);
  row.writeDoubleLE(fields.version, VERSION_AT);
  row.writeDoubleLE(fields.expiresMs, EXPIRES_AT);
  if (type === EXPLICIT_TYPE) {
    row.writeUInt16LE(textLength, TEXT_AT);
    row.write(fields.contentType, TEXT_AT + 2);
  }
  if (lease !== undefined) row[leaseAt] = row.write(lease, leaseAt + 1, lease.length, 'latin1');
  else if (stamp !== undefined) writeStamp(row, leaseAt, stamp);
  row.writeUInt32LE(headCrc(key, row, valueAt), HEAD_CRC_AT);
  return row;
}

/** Returns a row as a backup stores it. A corrupt row is returned as it is, so that it does not get a valid checksum. */
export function backupRowOf(key: Uint8Array, row: Buffer): Buffer {
  if (!isUnshared(row) || headFault(key, row) !== null) return row;
  const copy = Buffer.from(row).fill(FORMAT, 0, 1);
  copy.writeUInt32LE(headCrc(key, copy, valueStart(copy)), HEAD_CRC_AT);
  return copy;
}

/** Changes the revision of a verified row in place, for a restore. The counter of a log becomes a copy. */
export function setRevision(key: Uint8Array, row: Buffer, revision: number): void {
  if (row[0] === STAMPED_FORMAT) clearLocal(row, textEnd(row));
  row.writeDoubleLE(revision, REVISION_AT);
  row.writeUInt32LE(headCrc(key, row, valueStart(row)), HEAD_CRC_AT);
}

/** Changes the expiry time of a verified row in place. */
export function setExpires(key: Uint8Array, row: Buffer, expiresMs: number): void {
  row.writeDoubleLE(expiresMs, EXPIRES_AT);
  row.writeUInt32LE(headCrc(key, row, valueStart(row)), HEAD_CRC_AT);
}

function headCrc(key: Uint8Array, row: Buffer, valueAt: number): number {
  const start = crc32cOf(row, 0, HEAD_CRC_AT, crc32cOf(key, 0, key.length));
  return crc32cOf(row, VALUE_CRC_AT, valueAt, start);
}

function valueStart(row: Buffer): number {
  const at = textEnd(row);
  if (row[0] === FORMAT || isUnshared(row)) return at;
  return at + (row[0] === LEASED_FORMAT ? 1 + (row[at] ?? 0) : stampBytesAt(row, at));
}

/** The size of the whole row, of which `row` need only have the header. */
export const storedBytesOf = (row: Buffer): number => valueStart(row) + valueLengthOf(row);

const textEnd = (row: Buffer): number => (row[1] === EXPLICIT_TYPE ? TEXT_AT + 2 + row.readUInt16LE(TEXT_AT) : TEXT_AT);

/**
 * Describes the corruption in a record's header, or returns null if it is intact.
 * @param cutBytes the length of a row whose end was not read
 */
export function headFault(key: Uint8Array, row: Buffer, cutBytes?: number): string | null {
  if (row.length > 0 && (row[0]! < FORMAT || row[0]! > UNSHARED_FORMAT)) return `unknown record format ${row[0]}`;
  const hasLengths = row.length >= (row[1] === EXPLICIT_TYPE ? TEXT_AT + 2 : TEXT_AT);
  if (!hasLengths || (storedBytesOf(row) !== row.length && row.length !== cutBytes))
    return 'record lengths do not add up';
  if (row.readUInt32LE(HEAD_CRC_AT) !== headCrc(key, row, valueStart(row)))
    return 'checksum of the record head does not match';
  return null;
}

/**
 * Describes the corruption in the value of a record whose header is intact, or returns null.
 * @param value saves making a view of the value, if the caller has one
 */
export function valueFault(row: Buffer, value?: Buffer): string | null {
  const crc = value ? crc32cOf(value, 0, value.length) : crc32cOf(row, valueStart(row), row.length);
  return row.readUInt32LE(VALUE_CRC_AT) === crc ? null : 'checksum of the value does not match';
}

/** Like `headFault`, but also verifies the value. */
export const recordFault = (key: Uint8Array, row: Buffer): string | null => headFault(key, row) ?? valueFault(row);

export const slotOf = (row: Buffer): number => row.readUInt16LE(2);
export const revisionOf = (row: Buffer): number => row.readDoubleLE(REVISION_AT);
export const versionOf = (row: Buffer): number => row.readDoubleLE(VERSION_AT);
export const expiresOf = (row: Buffer): number => row.readDoubleLE(EXPIRES_AT);
export const valueLengthOf = (row: Buffer): number => row.readUInt32LE(VALUE_LENGTH_AT);
export const isUnshared = (row: Buffer): boolean => row[0] === UNSHARED_FORMAT;
export const stampOf = (row: Buffer): LogStamp | undefined =>
  row[0] === STAMPED_FORMAT ? readStamp(row, textEnd(row)) : undefined;
export const leaseOf = (row: Buffer): string | undefined =>
  row[0] === LEASED_FORMAT ? row.toString('latin1', textEnd(row) + 1, valueStart(row)) : undefined;

/** Validates the fields of a record received from another shard. Returns the problem, or null. */
export function contentFault(row: Buffer): string | null {
  const revision = revisionOf(row);
  if (!isCount(revision) || revision === 0 || !isCount(versionOf(row)) || !isCount(expiresOf(row))) {
    return 'record has an invalid revision, version or expiry';
  }
  const type = row[1]!;
  return type === EXPLICIT_TYPE || contentTypeOfCode(type) !== undefined ? null : `unknown content type ${type}`;
}

const isCount = (value: number): boolean => Number.isSafeInteger(value) && value >= 0;

/** Decodes a verified row. The value is a view into it. */
export function decodeRecord(row: Buffer): KvRecord {
  const at = valueStart(row);
  const type = row[1]!;
  const contentType =
    type === EXPLICIT_TYPE ? row.toString('utf8', TEXT_AT + 2, textEnd(row)) : contentTypeOfCode(type);
  if (contentType === undefined) throw new Error(`invariant: a record with the unknown content type ${type}`);
  const value = row.subarray(at);
  const revision = revisionOf(row);
  const version = versionOf(row);
  const expiresMs = expiresOf(row);
  if (row[0] === FORMAT || isUnshared(row)) return { value, contentType, revision, version, expiresMs };
  if (row[0] === LEASED_FORMAT) return { value, contentType, revision, version, expiresMs, lease: leaseOf(row) };
  return { value, contentType, revision, version, expiresMs, stamp: stampOf(row) };
}

/** Hashes the key and header, which includes the value's checksum, into `hash` (see digest.ts). */
export function hashRecord(key: Uint8Array, row: Buffer): void {
  hashPair(RECORD_SEED ^ row[1]!, key, row, VALUE_CRC_AT, valueStart(row));
}

/** Verifies both checksums and decodes the row. Throws `CorruptStateError`. */
export function decodeCheckedRecord(key: Uint8Array, row: Buffer): KvRecord {
  const fault = recordFault(key, row);
  if (fault !== null) throw new CorruptStateError(fault);
  return decodeRecord(row);
}
