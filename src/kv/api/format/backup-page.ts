/**
 * Encodes and totals the records of a backup: keys and idempotency records. Concatenated pages form a page.
 *
 *   page := (length:u32 page_record)*    -- see page-codec.ts
 */
import { ByteReader, DecodeError } from '../../../raft/byte-reader.js';
import { ByteWriter } from './byte-writer.js';
import { addHash, digestText } from './digest.js';
import { hashIdempotency } from './idempotency-codec.js';
import { decodePageRecord, type PageItem, type PageRecord } from './page-codec.js';
import { hashRecord } from './record-codec.js';

export type StoredItem = Exclude<PageItem, { kind: 'removed' }>;

export function joinRecords(records: Iterable<PageRecord>): Buffer {
  const writer = new ByteWriter();
  for (const record of records) writer.bytes32(record);
  return writer.done();
}

/** Yields views into `page`. Throws `DecodeError`. */
export function* splitRecords(page: Uint8Array): Generator<Buffer> {
  for (const reader = new ByteReader(page); reader.remaining > 0; ) yield reader.bytes32('a record');
}

/** Decodes a record and verifies its checksums. Throws `DecodeError`. */
export function decodeStoredItem(record: PageRecord): StoredItem {
  const item = decodePageRecord(record);
  if (item.kind === 'removed') throw new DecodeError('has a removal instead of a record');
  return item;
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
