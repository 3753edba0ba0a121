/** Records of one slot as a purge names them: what it takes to find their rows, and what they come to. */
import { addHash, addSum } from '../format/digest.js';
import { hashIdempotency, idempotencyExpires } from '../format/idempotency-codec.js';
import type { IdempotencyId } from '../format/key-layout.js';
import { expiresOf, hashRecord } from '../format/record-codec.js';
import type { RecordTotals } from '../format/slot-totals.js';

export interface PurgedKey {
  readonly key: Uint8Array;
  readonly expiresMs: number;
}

export interface PurgedIdempotency extends PurgedKey {
  readonly idempotencyKey: string;
}

export interface PurgeBatch {
  readonly keys: PurgedKey[];
  readonly idempotency: PurgedIdempotency[];
  readonly totals: { keys: number; bytes: number; idempotency: number; readonly digest: Uint32Array };
}

export const emptyTotals = (): PurgeBatch['totals'] => ({
  keys: 0,
  bytes: 0,
  idempotency: 0,
  digest: new Uint32Array(4),
});

export const emptyBatch = (): PurgeBatch => ({ keys: [], idempotency: [], totals: emptyTotals() });

/** Of a row without fault. `key` is kept, the row is not. */
export function addKey({ keys, totals }: PurgeBatch, key: Buffer, row: Buffer): void {
  keys.push({ key, expiresMs: expiresOf(row) });
  hashRecord(key, row);
  addHash(totals.digest, 0);
  totals.keys++;
  totals.bytes += key.length + row.length;
}

/** Of a row without fault. `place` is kept, the row is not. */
export function addIdempotency(
  { idempotency, totals }: PurgeBatch,
  id: Buffer,
  { key, token }: IdempotencyId,
  row: Buffer,
): void {
  idempotency.push({ key, idempotencyKey: token, expiresMs: idempotencyExpires(row) });
  hashIdempotency(id, row);
  addHash(totals.digest, 0);
  totals.idempotency++;
  totals.bytes += id.length + row.length;
}

export function addTotals(to: PurgeBatch['totals'], { keys, bytes, idempotency, digest }: RecordTotals): void {
  to.keys += keys;
  to.bytes += bytes;
  to.idempotency += idempotency;
  addSum(to.digest, digest, 0);
}

/** As many records, of as many bytes. */
export const sameCounts = (a: RecordTotals, b: RecordTotals): boolean =>
  a.keys === b.keys && a.bytes === b.bytes && a.idempotency === b.idempotency;

/** The very same records. */
export const sameTotals = (a: RecordTotals, b: RecordTotals): boolean =>
  sameCounts(a, b) && a.digest.every((word, i) => word === b.digest[i]);
