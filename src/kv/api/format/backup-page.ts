/**
 * Encodes and totals the records of a backup: keys and idempotency records. Concatenated pages form a page.
 *
 *   page := (length:u32 page_record)*    -- see page-codec.ts
 */
import { ByteReader, DecodeError } from '../../../raft/byte-reader.ts';
import { ByteWriter } from './byte-writer.ts';
import { addHash, digestText } from './digest.ts';
import { hashIdempotency, idempotencyExpires, setIdempotencyExpires } from './idempotency-codec.ts';
import { decodePageRecord, type PageRecord } from './page-codec.ts';
import { expiresOf, hashRecord, setExpires } from './record-codec.ts';
import { restoreFault, type StoredItem } from './restorable.ts';

export function joinRecords(records: readonly PageRecord[]): Buffer {
  const writer = new ByteWriter(records.reduce((bytes, { length }) => bytes + 4 + length, 0));
  for (const record of records) writer.bytes32(record);
  return writer.done();
}

/** Yields views into `page`. Throws `DecodeError`. */
export function* splitRecords(page: Uint8Array): Generator<Buffer> {
  for (const reader = new ByteReader(page); reader.remaining > 0;) yield reader.bytes32('a record');
}

/** Decodes a record and verifies its checksums and contents. Throws `DecodeError`. */
export function decodeStoredItem(record: PageRecord): StoredItem {
  const item = decodePageRecord(record);
  if (item.kind === 'removed') throw new DecodeError('has a removal instead of a record');
  const fault = restoreFault(item);
  if (fault !== null) throw new DecodeError(`has ${fault}`);
  return item;
}

/** Moves the expiry time of a record in place, to convert it to another clock, but not beyond `latestMs`. */
export function shiftExpiry(item: StoredItem, byMs: number, latestMs = Number.MAX_SAFE_INTEGER): void {
  const expiresMs = item.kind === 'key' ? expiresOf(item.row) : idempotencyExpires(item.row);
  // 0 would mean that the record never expires.
  const shiftedMs = Math.min(Math.max(1, expiresMs + byMs), latestMs);
  if (expiresMs === 0 || shiftedMs === expiresMs) return;
  if (item.kind === 'key') setExpires(item.key, item.row, shiftedMs);
  else setIdempotencyExpires(item.id, item.row, shiftedMs);
}

/** Computes the totals that a shard holding the same records would have. */
export class RecordTally {
  readonly #counts = { keys: 0, bytes: 0, idempotencyRecords: 0 };
  readonly #digest = new Uint32Array(4);

  add(item: StoredItem): void {
    const isKey = item.kind === 'key';
    const id = isKey ? item.key : item.id;
    (isKey ? hashRecord : hashIdempotency)(id, item.row);
    addHash(this.#digest, 0);
    this.#counts[isKey ? 'keys' : 'idempotencyRecords']++;
    this.#counts.bytes += id.length + item.row.length;
  }

  totals(): { keys: number; bytes: number; idempotencyRecords: number; digest: string } {
    return { ...this.#counts, digest: digestText(this.#digest) };
  }
}
