/**
 * What copies have read here, kept for the purge that follows them: to look up every record a second time is a sixth of what a move costs.
 *
 * Only in memory, and believed only where it comes to exactly the slot's sums. So nothing has to keep it up to date: a slot that was written
 * to meanwhile, or copied by another leader, or for which there was no room, is read again.
 */

import type { IdempotencyId } from '../format/key-layout.js';
import type { RecordTotals } from '../format/slot-totals.js';
import {
  addIdempotency,
  addKey,
  addTotals,
  emptyBatch,
  emptyTotals,
  type PurgeBatch,
  sameTotals,
} from './purge-batch.js';

/** Of one command of a purge: what else the shard serves waits for it. */
export const PURGE_RECORDS = 256;
/** Enough for the ten batches that a source may have under way, where keys are short. */
const CAPACITY_BYTES = 16 * 1024 * 1024;
/** Beside its name: the buffer that it came in, a view of that, its place in a list. */
const RECORD_OVERHEAD_BYTES = 320;

interface CachedSlot {
  readonly batches: PurgeBatch[];
  bytes: number;
  invalid: boolean;
}

export class ExportCache {
  readonly #slots = new Map<number, CachedSlot>();
  #bytes = 0;

  /** Of a row without fault. */
  key(slot: number, key: Buffer, row: Buffer): void {
    const batch = this.#reserve(slot, key);
    if (batch !== null) addKey(batch, key, row);
  }

  /** Of a row without fault. */
  addIdempotency(id: Buffer, parsed: IdempotencyId, row: Buffer): void {
    const batch = this.#reserve(parsed.slot, id);
    if (batch !== null) addIdempotency(batch, id, parsed, row);
  }

  /** A row of the index names no record: it was removed just now, or this is damage, which the sums do not show. */
  invalidate(slot: number): void {
    this.#entryFor(slot).invalid = true;
  }

  #entryFor(slot: number): CachedSlot {
    let cached = this.#slots.get(slot);
    if (cached === undefined) {
      cached = { batches: [emptyBatch()], bytes: 0, invalid: false };
      this.#slots.set(slot, cached);
    }
    return cached;
  }

  #reserve(slot: number, name: Buffer): PurgeBatch | null {
    const bytes = RECORD_OVERHEAD_BYTES + name.length;
    if (this.#bytes + bytes > CAPACITY_BYTES) return null;
    const cached = this.#entryFor(slot);
    cached.bytes += bytes;
    this.#bytes += bytes;
    const { keys, idempotency } = cached.batches.at(-1)!;
    if (keys.length + idempotency.length === PURGE_RECORDS) cached.batches.push(emptyBatch());
    return cached.batches.at(-1)!;
  }

  /** All records of a slot that has these sums, in pieces of up to `PURGE_RECORDS`; null: they are not known. They are given once. */
  take(slot: number, totals: RecordTotals): PurgeBatch[] | null {
    const cached = this.#slots.get(slot);
    this.evict(slot);
    if (cached === undefined || cached.invalid) return null;
    const { batches } = cached;
    const all = emptyTotals();
    for (const batch of batches) addTotals(all, batch.totals);
    return sameTotals(all, totals) ? batches : null;
  }

  evict(slot: number): void {
    this.#bytes -= this.#slots.get(slot)?.bytes ?? 0;
    this.#slots.delete(slot);
  }
}
