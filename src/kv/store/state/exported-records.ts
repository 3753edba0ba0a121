/**
 * What copies have read here, kept for the purge that follows them: to look up every record a second time is a sixth of what a move costs.
 *
 * Only in memory, and believed only where it comes to exactly the slot's sums. So nothing has to keep it up to date: a slot that was written
 * to meanwhile, or copied by another leader, or for which there was no room, is read again.
 */

import type { Place } from '../format/key-layout.js';
import type { RecordSums } from '../format/slot-totals.js';
import { addIdempotency, addKey, addSums, type FoundRecords, noRecords, noSums, sameSums } from './found-records.js';

/** Of one command of a purge: what else the shard serves waits for it. */
export const PURGE_RECORDS = 256;
/** Enough for the ten batches that a source may have under way, where keys are short. */
const ROOM_BYTES = 16 * 1024 * 1024;
/** Beside its name: the buffer that it came in, a view of that, its place in a list. */
const RECORD_BYTES = 320;

interface Kept {
  readonly pieces: FoundRecords[];
  bytes: number;
  doubtful: boolean;
}

export class ExportedRecords {
  readonly #slots = new Map<number, Kept>();
  #bytes = 0;

  /** Of a row without fault. */
  key(slot: number, key: Buffer, row: Buffer): void {
    const piece = this.#roomFor(slot, key);
    if (piece !== null) addKey(piece, key, row);
  }

  /** Of a row without fault. */
  idempotency(place: Buffer, parsed: Place, row: Buffer): void {
    const piece = this.#roomFor(parsed.slot, place);
    if (piece !== null) addIdempotency(piece, place, parsed, row);
  }

  /** A row of the index names no record: it was removed just now, or this is damage, which the sums do not show. */
  missing(slot: number): void {
    this.#keptOf(slot).doubtful = true;
  }

  #keptOf(slot: number): Kept {
    let kept = this.#slots.get(slot);
    if (kept === undefined) {
      kept = { pieces: [noRecords()], bytes: 0, doubtful: false };
      this.#slots.set(slot, kept);
    }
    return kept;
  }

  #roomFor(slot: number, name: Buffer): FoundRecords | null {
    const bytes = RECORD_BYTES + name.length;
    if (this.#bytes + bytes > ROOM_BYTES) return null;
    const kept = this.#keptOf(slot);
    kept.bytes += bytes;
    this.#bytes += bytes;
    const { keys, idempotency } = kept.pieces.at(-1)!;
    if (keys.length + idempotency.length === PURGE_RECORDS) kept.pieces.push(noRecords());
    return kept.pieces.at(-1)!;
  }

  /** All records of a slot that has these sums, in pieces of up to `PURGE_RECORDS`; null: they are not known. They are given once. */
  take(slot: number, sums: RecordSums): FoundRecords[] | null {
    const kept = this.#slots.get(slot);
    this.forget(slot);
    if (kept === undefined || kept.doubtful) return null;
    const { pieces } = kept;
    const all = noSums();
    for (const piece of pieces) addSums(all, piece.sums);
    return sameSums(all, sums) ? pieces : null;
  }

  forget(slot: number): void {
    this.#bytes -= this.#slots.get(slot)?.bytes ?? 0;
    this.#slots.delete(slot);
  }
}
