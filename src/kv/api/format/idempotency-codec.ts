/**
 * Encodes idempotency records: the fingerprint of a request and its result.
 *
 *   row := version:u8=1 outcome:u8 slot:u16 crc:u32 fingerprint:16 expires_ms:f64 revision:f64 version:f64 [json]
 *
 * `crc` is the CRC32C of the record's id (see key-layout.ts) and the rest of the row. An id is reused only after it has
 * expired, so the later expiry identifies the newer record. Accessors expect a row that passed `idempotencyFault`.
 */

import { crc32cOf } from '../../../crc.ts';
import type { WriteResult } from '../data/keys.ts';
import { hashPair } from './digest.ts';

/** The outcome of a request that takes several log entries, in a form that its service defines. Needs feature level 6. */
export interface RecordedOutcome {
  readonly kind: 'recorded';
  readonly text: string;
}

/** The result of a write, or that of a transaction, whose other fields the store defines. */
export type RecordedResult = WriteResult | RecordedOutcome | { readonly kind: 'committed' };

export const FINGERPRINT_BYTES = 16;
const IDEMPOTENCY_ROW_BYTES = 48;

const FORMAT = 1;
const CRC_AT = 4;
const FINGERPRINT_AT = 8;
const EXPIRES_AT = 24;
const REVISION_AT = 32;
const VERSION_AT = 40;
const IDEMPOTENCY_SEED = 0x2f6e8c17;

const Outcome = { Created: 1, Replaced: 2, Deleted: 3, Missing: 4, FailedOnRevision: 5, FailedOnAbsence: 6 } as const;

/** The outcome of a result that has no fixed layout. The result follows the row as JSON. */
const JSON_OUTCOME = 255;

/** Returns what precedes the idempotency keys of a token. Clients cannot send a space, so they cannot forge it. */
export const idempotencyScope = (tokenId: string): string => `${tokenId} `;

const STORED_KEY = /^(?:[0-9a-f]{16} )?[\x21-\x7e]{1,128}$/;

/** True for 1 to 128 visible ASCII characters, after an optional scope. */
export const isIdempotencyKey = (key: string): boolean => STORED_KEY.test(key);

/**
 * Returns the id of an idempotency record: its row key without the table byte.
 * @param at the number of bytes to leave unset before the id
 */
export function idempotencyId(slot: number, key: Uint8Array, idempotencyKey: string, at = 0): Buffer {
  const id = Buffer.allocUnsafe(at + 4 + key.length + idempotencyKey.length);
  id.writeUInt16BE(slot, at);
  id.writeUInt16BE(key.length, at + 2);
  id.set(key, at + 4);
  // For so short a string, a loop is faster than the native call behind `write`.
  for (let i = 0, to = at + 4 + key.length; i < idempotencyKey.length; i++) id[to + i] = idempotencyKey.charCodeAt(i);
  return id;
}

export interface IdempotencyId {
  readonly slot: number;
  readonly key: Buffer;
  readonly idempotencyKey: string;
}

export function parseIdempotencyId(id: Buffer): IdempotencyId {
  const end = 4 + id.readUInt16BE(2);
  return { slot: id.readUInt16BE(0), key: id.subarray(4, end), idempotencyKey: id.toString('latin1', end) };
}

function outcomeOf(result: RecordedResult): number {
  switch (result.kind) {
    case 'stored':
      return result.created ? Outcome.Created : Outcome.Replaced;
    case 'deleted':
      return Outcome.Deleted;
    case 'missing':
      return Outcome.Missing;
    case 'precondition_failed':
      return result.revision === null ? Outcome.FailedOnAbsence : Outcome.FailedOnRevision;
    default:
      return JSON_OUTCOME;
  }
}

export function encodeIdempotency(
  id: Uint8Array,
  slot: number,
  fingerprint: Uint8Array,
  expiresMs: number,
  result: RecordedResult,
): Buffer {
  const outcome = outcomeOf(result);
  const json = outcome === JSON_OUTCOME ? Buffer.from(JSON.stringify(result)) : null;
  const row = Buffer.allocUnsafe(IDEMPOTENCY_ROW_BYTES + (json?.length ?? 0));
  json?.copy(row, IDEMPOTENCY_ROW_BYTES);
  row[0] = FORMAT;
  row[1] = outcome;
  row.writeUInt16LE(slot, 2);
  row.set(fingerprint, FINGERPRINT_AT);
  row.writeDoubleLE(expiresMs, EXPIRES_AT);
  row.writeDoubleLE('revision' in result ? (result.revision ?? 0) : 0, REVISION_AT);
  row.writeDoubleLE(result.kind === 'stored' ? result.version : 0, VERSION_AT);
  row.writeUInt32LE(checksum(id, row), CRC_AT);
  return row;
}

/** Changes the expiry time of a verified row in place. */
export function setIdempotencyExpires(id: Uint8Array, row: Buffer, expiresMs: number): void {
  row.writeDoubleLE(expiresMs, EXPIRES_AT);
  row.writeUInt32LE(checksum(id, row), CRC_AT);
}

function checksum(id: Uint8Array, row: Buffer): number {
  return crc32cOf(row, FINGERPRINT_AT, row.length, crc32cOf(row, 0, CRC_AT, crc32cOf(id, 0, id.length)));
}

/** Describes the corruption in a row, or returns null if it is intact. */
export function idempotencyFault(id: Uint8Array, row: Buffer): string | null {
  if (row.length > 0 && row[0] !== FORMAT) return `idempotency record format ${row[0]}, expected ${FORMAT}`;
  const hasJson = row[1] === JSON_OUTCOME && row.length > IDEMPOTENCY_ROW_BYTES;
  if (!hasJson && row.length !== IDEMPOTENCY_ROW_BYTES) return 'idempotency record has the wrong length';
  if (row.readUInt32LE(CRC_AT) !== checksum(id, row)) return 'checksum of the idempotency record does not match';
  if (!hasJson && (row[1]! < Outcome.Created || row[1]! > Outcome.FailedOnAbsence))
    return `unknown recorded outcome ${row[1]}`;
  if (!Number.isSafeInteger(row.readDoubleLE(EXPIRES_AT))) return 'idempotency record has an invalid expiry';
  return null;
}

export const idempotencySlot = (row: Buffer, at = 0): number => row.readUInt16LE(at + 2);
export const idempotencyExpires = (row: Buffer): number => row.readDoubleLE(EXPIRES_AT);

export function sameFingerprint(row: Buffer, fingerprint: Uint8Array): boolean {
  for (let i = 0; i < FINGERPRINT_BYTES; i++) if (row[FINGERPRINT_AT + i] !== fingerprint[i]) return false;
  return true;
}

export function recordedResult(row: Buffer): RecordedResult {
  const revision = row.readDoubleLE(REVISION_AT);
  switch (row[1]) {
    case Outcome.Created:
    case Outcome.Replaced:
      return { kind: 'stored', created: row[1] === Outcome.Created, revision, version: row.readDoubleLE(VERSION_AT) };
    case Outcome.Deleted:
      return { kind: 'deleted', revision };
    case JSON_OUTCOME:
      return JSON.parse(row.toString('utf8', IDEMPOTENCY_ROW_BYTES)) as RecordedResult;
    case Outcome.Missing:
      return { kind: 'missing' };
    default:
      return { kind: 'precondition_failed', revision: row[1] === Outcome.FailedOnRevision ? revision : null };
  }
}

/** Computes the record's hash into `hash` (see digest.ts). */
export function hashIdempotency(id: Uint8Array, row: Buffer): void {
  hashPair(IDEMPOTENCY_SEED, id, row);
}
