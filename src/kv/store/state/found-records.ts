/** Records of one slot as a purge names them: what it takes to find their rows, and what they come to. */
import type { SlotPurge } from '../format/commands.js';
import { addHash, addSum } from '../format/digest.js';
import { hashIdempotency, idempotencyExpires } from '../format/idempotency-codec.js';
import type { Place } from '../format/key-layout.js';
import { expiresOf, hashRecord } from '../format/record-codec.js';
import type { RecordSums } from '../format/slot-totals.js';

export interface FoundRecords {
  readonly keys: SlotPurge['keys'][number][];
  readonly idempotency: SlotPurge['idempotency'][number][];
  readonly sums: { keys: number; bytes: number; idempotency: number; readonly digest: Uint32Array };
}

export const noSums = (): FoundRecords['sums'] => ({ keys: 0, bytes: 0, idempotency: 0, digest: new Uint32Array(4) });

export const noRecords = (): FoundRecords => ({ keys: [], idempotency: [], sums: noSums() });

/** Of a row without fault. `key` is kept, the row is not. */
export function addKey({ keys, sums }: FoundRecords, key: Buffer, row: Buffer): void {
  keys.push({ key, expires_ms: expiresOf(row) });
  hashRecord(key, row);
  addHash(sums.digest, 0);
  sums.keys++;
  sums.bytes += key.length + row.length;
}

/** Of a row without fault. `place` is kept, the row is not. */
export function addIdempotency(
  { idempotency, sums }: FoundRecords,
  place: Buffer,
  { key, token }: Place,
  row: Buffer,
): void {
  idempotency.push({ key, idempotencyKey: token, expires_ms: idempotencyExpires(row) });
  hashIdempotency(place, row);
  addHash(sums.digest, 0);
  sums.idempotency++;
  sums.bytes += place.length + row.length;
}

export function addSums(to: FoundRecords['sums'], { keys, bytes, idempotency, digest }: RecordSums): void {
  to.keys += keys;
  to.bytes += bytes;
  to.idempotency += idempotency;
  addSum(to.digest, digest, 0);
}

/** As many records, of as many bytes. */
export const sameCounts = (a: RecordSums, b: RecordSums): boolean =>
  a.keys === b.keys && a.bytes === b.bytes && a.idempotency === b.idempotency;

/** The very same records. */
export const sameSums = (a: RecordSums, b: RecordSums): boolean =>
  sameCounts(a, b) && a.digest.every((word, i) => word === b.digest[i]);
