/** Collects the records of one slot for a `purge` command: their keys, expiry times and combined totals. */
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

/** Adds a verified record. Retains `key` but not `row`. */
export function addKey({ keys, totals }: PurgeBatch, key: Buffer, row: Buffer): void {
  keys.push({ key, expiresMs: expiresOf(row) });
  hashRecord(key, row);
  addHash(totals.digest, 0);
  totals.keys++;
  totals.bytes += key.length + row.length;
}

/** Adds a verified idempotency record. Retains `id` but not `row`. */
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

export const sameCounts = (a: RecordTotals, b: RecordTotals): boolean =>
  a.keys === b.keys && a.bytes === b.bytes && a.idempotency === b.idempotency;

export const sameTotals = (a: RecordTotals, b: RecordTotals): boolean =>
  sameCounts(a, b) && a.digest.every((word, i) => word === b.digest[i]);
