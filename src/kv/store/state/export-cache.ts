/**
 * Caches the keys that an export has read, so that the purge after it need not look up every record again. This saves
 * about a quarter of the source leader's storage CPU time per migrated key.
 *
 * An entry is used only if it adds up to the slot's current totals, so writes need not update it. A slot that changed,
 * did not fit or was exported by another leader is read again.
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

/** Records per `purge` command. Small, because client requests queue behind the command. */
export const PURGE_RECORDS = 256;
/** Holds the ten batches that a source may have in flight, if keys are short. */
const CAPACITY_BYTES = 16 * 1024 * 1024;
/** Estimated memory per record in addition to its key. */
const RECORD_OVERHEAD_BYTES = 320;

interface CachedSlot {
  readonly batches: PurgeBatch[];
  bytes: number;
  invalid: boolean;
}

export class ExportCache {
  readonly #slots = new Map<number, CachedSlot>();
  #bytes = 0;

  key(slot: number, key: Buffer, row: Buffer): void {
    const batch = this.#reserve(slot, key);
    if (batch !== null) addKey(batch, key, row);
  }

  addIdempotency(id: Buffer, parsed: IdempotencyId, row: Buffer): void {
    const batch = this.#reserve(parsed.slot, id);
    if (batch !== null) addIdempotency(batch, id, parsed, row);
  }

  /**
   * Call when an index row has no record. That is a concurrent delete, or corruption that the totals would not reveal.
   */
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

  /** Removes and returns the slot's records in batches of up to `PURGE_RECORDS`, or null unless they match `totals`. */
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
