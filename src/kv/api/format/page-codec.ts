/**
 * Encodes the records that a migration copies between shards and that a backup stores.
 *
 *   page_record := version:u8=1 kind:u8 key_length:u16 idempotency_key_length:u8 key idempotency_key body
 *   kind 1, key:                  body = record row (record-codec.ts)
 *   kind 2, idempotency record:   body = idempotency row (idempotency-codec.ts)
 *   kind 3, key removed:          body = revision:f64
 *   kind 4, idempotency removed:  body = expires_ms:f64
 *
 * Rows are copied verbatim, so their checksums protect them end to end.
 */

import { asBuffer, ByteReader, DecodeError } from '../../../raft/byte-reader.ts';
import { slotOfKey } from '../../../shardctrl/model/slots.ts';
import { isStoredKeyLength } from '../data/reserved-keys.ts';
import { CorruptStateError } from './corrupt-state-error.ts';
import {
  idempotencyFault,
  idempotencyId,
  idempotencySlot,
  isIdempotencyKey,
  parseIdempotencyId,
} from './idempotency-codec.ts';
import { contentFault, recordFault, revisionOf, slotOf } from './record-codec.ts';

const FORMAT = 1;
const HEAD_BYTES = 5;

export const PageKind = { Key: 1, Idempotency: 2, KeyRemoved: 3, IdempotencyRemoved: 4 } as const;
export type PageKind = (typeof PageKind)[keyof typeof PageKind];

/** An encoded record, in transit to another shard or in a backup. */
export type PageRecord = Uint8Array;

export type PageItem =
  | { readonly kind: 'key'; readonly slot: number; readonly key: Buffer; readonly row: Buffer }
  | {
      readonly kind: 'idempotency';
      readonly slot: number;
      readonly key: Buffer;
      readonly idempotencyKey: string;
      readonly id: Buffer;
      readonly row: Buffer;
    }
  | {
      readonly kind: 'removed';
      readonly slot: number;
      readonly key: Buffer;
      /** The idempotency key, or empty for a plain key. */
      readonly idempotencyKey: string;
      /** For an idempotency record, its expiry time. */
      readonly revision: number;
    };

export function encodePageRecord(
  kind: PageKind,
  key: Uint8Array,
  idempotencyKey: string,
  body: Uint8Array,
): PageRecord {
  const record = Buffer.allocUnsafe(HEAD_BYTES + key.length + idempotencyKey.length + body.length);
  record[0] = FORMAT;
  record[1] = kind;
  record.writeUInt16LE(key.length, 2);
  record[4] = idempotencyKey.length;
  record.set(key, HEAD_BYTES);
  if (idempotencyKey !== '') record.write(idempotencyKey, HEAD_BYTES + key.length, 'latin1');
  record.set(body, HEAD_BYTES + key.length + idempotencyKey.length);
  return record;
}

/** Verifies and encodes a stored record. Throws `CorruptStateError`. */
export function encodeKeyRecord(key: Uint8Array, row: Buffer): PageRecord {
  const fault = recordFault(key, row);
  if (fault !== null) throw new CorruptStateError(fault);
  return encodePageRecord(PageKind.Key, key, '', row);
}

/** Verifies and encodes a stored idempotency record. Throws `CorruptStateError`. */
export function encodeIdempotencyRecord(id: Buffer, row: Buffer): PageRecord {
  const fault = idempotencyFault(id, row);
  if (fault !== null) throw new CorruptStateError(fault);
  const { key, idempotencyKey } = parseIdempotencyId(id);
  return encodePageRecord(PageKind.Idempotency, key, idempotencyKey, row);
}

export function encodeRemoval(key: Uint8Array, idempotencyKey: string, revision: number): PageRecord {
  const body = Buffer.allocUnsafe(8);
  body.writeDoubleLE(revision, 0);
  return encodePageRecord(
    idempotencyKey === '' ? PageKind.KeyRemoved : PageKind.IdempotencyRemoved,
    key,
    idempotencyKey,
    body,
  );
}

/** Returns the key of a record that has been validated. */
export const keyOfPageRecord = (record: Buffer): Buffer =>
  record.subarray(HEAD_BYTES, HEAD_BYTES + record.readUInt16LE(2));

/** Like `keyOfPageRecord`, as a Latin-1 string for use in a map. */
export const nameOfPageRecord = (record: Buffer): string =>
  record.toString('latin1', HEAD_BYTES, HEAD_BYTES + record.readUInt16LE(2));

/** Returns the body of a key's record or removal that has been validated. */
export const rowOfPageRecord = (record: Buffer): Buffer => record.subarray(HEAD_BYTES + record.readUInt16LE(2));

/** Returns the revision of a key's record or removal that has been validated. */
export function revisionOfPageRecord(record: Buffer): number {
  const body = rowOfPageRecord(record);
  return kindOfPageRecord(record) === PageKind.Key ? revisionOf(body) : body.readDoubleLE(0);
}

export const kindOfPageRecord = (record: PageRecord): number => record[1]!;

/** Decodes and validates a record, returning views into `bytes`. Throws `DecodeError`. */
export function decodePageRecord(bytes: Uint8Array): PageItem {
  const reader = new ByteReader(asBuffer(bytes));
  const format = reader.u8('format');
  if (format !== FORMAT) throw new DecodeError(`has a page record of format ${format}, expected ${FORMAT}`);
  const kind = reader.u8('page record');
  const keyLength = reader.u16('page record');
  const idempotencyLength = reader.u8('page record');
  checkKeyLength(keyLength);
  const key = reader.raw(keyLength, 'key');
  const idempotencyKey =
    idempotencyLength === 0 ? '' : reader.raw(idempotencyLength, 'idempotency key').toString('latin1');
  const needsIdempotencyKey = kind === PageKind.Idempotency || kind === PageKind.IdempotencyRemoved;
  if (needsIdempotencyKey ? !isIdempotencyKey(idempotencyKey) : idempotencyKey !== '')
    throw new DecodeError('has an invalid idempotency key');
  const body = reader.raw(reader.remaining, 'page record');
  return itemOf(kind, slotOfKey(key), key, idempotencyKey, body);
}

export function checkKeyLength(length: number): void {
  if (!isStoredKeyLength(length)) throw new DecodeError(`has a key of ${length} bytes`);
}

function itemOf(kind: number, slot: number, key: Buffer, idempotencyKey: string, body: Buffer): PageItem {
  switch (kind) {
    case PageKind.Key: {
      const fault = recordFault(key, body) ?? contentFault(body);
      if (fault !== null) throw new DecodeError(`has a corrupt page record: ${fault}`);
      if (slotOf(body) !== slot) throw new DecodeError('has a page record of another slot');
      return { kind: 'key', slot, key, row: body };
    }
    case PageKind.Idempotency: {
      const id = idempotencyId(slot, key, idempotencyKey);
      const fault = idempotencyFault(id, body);
      if (fault !== null) throw new DecodeError(`has a corrupt page record: ${fault}`);
      if (idempotencySlot(body) !== slot) throw new DecodeError('has a page record of another slot');
      return { kind: 'idempotency', slot, key, idempotencyKey, id, row: body };
    }
    case PageKind.KeyRemoved:
    case PageKind.IdempotencyRemoved: {
      const reader = new ByteReader(body);
      const revision = reader.count('revision');
      reader.end();
      return { kind: 'removed', slot, key, idempotencyKey, revision };
    }
    default:
      throw new DecodeError(`has a page record of the unknown kind ${kind}`);
  }
}
