/**
 * Lists the records of suspect slots, so that a verification report can name the keys that differ. Scans the whole
 * record table, because a record may be missing from the slot index.
 */

import type { EngineRow } from '../../../../raft/index.ts';
import { containsSlot, type SlotRanges, slotOfKey } from '../../../../shardctrl/index.ts';
import { digestText, hash } from '../../../api/format/digest.ts';
import { hashIdempotency, idempotencyFault, parseIdempotencyId } from '../../../api/format/idempotency-codec.ts';
import { hashRecord, headFault, recordFault, revisionOf } from '../../../api/format/record-codec.ts';
import {
  idempotencyStart,
  idOfIdempotencyRow,
  keyOfRecord,
  keyOfSlotIndex,
  slotIndexKey,
  Table,
  tableStart,
} from '../format/key-layout.ts';
import { rowFault } from '../row-faults.ts';
import { unpack } from '../state/packs.ts';
import { eachRow, type ScanPace, type ScanSource } from './each-row.ts';

export interface ListedRecord {
  readonly slot: number;
  readonly key: Uint8Array;
  /** The idempotency key, or empty for a plain key. The field's name is part of the peer protocol. */
  readonly token: string;
  /** `rotten`: corrupt. `unlisted`: not in the slot index. `missing`: only in the slot index. */
  readonly state: 'present' | 'rotten' | 'unlisted' | 'missing';
  /** 0 if unknown or not applicable. */
  readonly revision: number;
  /** 32 hexadecimal digits, or empty if the record cannot be hashed. */
  readonly digest: string;
}

export interface RecordListing {
  readonly records: readonly ListedRecord[];
  /** False if the listing was truncated to the first keys and the first idempotency records. */
  readonly complete: boolean;
}

const MAX_RECORDS = 2_000;
const MAX_BYTES = 256 * 1024;
const RECORD_OVERHEAD_BYTES = 64;

class Listing {
  readonly records: ListedRecord[] = [];
  complete = true;
  #bytes = 0;
  #count = 0;

  /** Returns false and marks the listing incomplete if it is full. */
  add(record: ListedRecord): boolean {
    this.#bytes += record.key.length + record.token.length + RECORD_OVERHEAD_BYTES;
    this.#count++;
    if (this.#count > MAX_RECORDS || this.#bytes > MAX_BYTES) {
      this.complete = false;
      return false;
    }
    this.records.push(record);
    return true;
  }

  /** Keys and idempotency records have separate limits. */
  resetLimits(): void {
    this.#bytes = 0;
    this.#count = 0;
  }
}

/** Returns null if cancelled. */
export async function listRecords(
  reader: ScanSource,
  slots: SlotRanges,
  pace: ScanPace,
): Promise<RecordListing | null> {
  const indexed = await keysByIndex(reader, slots, pace);
  if (indexed === null) return null;
  const indexComplete = indexed.size < MAX_KEYS;
  const listing = new Listing();
  const all = await eachRow(reader, tableStart(Table.Record), tableStart(Table.Record + 1), pace, (row) => {
    const key = keyOfRecord(row.key);
    const slot = slotOfKey(key);
    if (!containsSlot(slots, slot)) return true;
    const isIndexed = indexed.delete(key.toString('latin1')) || !indexComplete;
    return listing.add(listedRecord(slot, key, row.value, isIndexed));
  });
  if (!all) return null;
  // After truncation, an indexed key that was not seen may still exist.
  if (listing.complete && indexComplete) {
    for (const name of indexed) {
      const key = Buffer.from(name, 'latin1');
      listing.add({ slot: slotOfKey(key), key, token: '', state: 'missing', revision: 0, digest: '' });
    }
  }
  listing.resetLimits();
  return (await listIdempotency(reader, slots, pace, listing)) ? listing : null;
}

/** Returns the slots' keys according to the slot index, or null if cancelled. */
async function keysByIndex(reader: ScanSource, slots: SlotRanges, pace: ScanPace): Promise<Set<string> | null> {
  const keys = new Set<string>();
  for (const [first, last] of slots) {
    const more = await eachRow(reader, slotIndexKey(first), slotIndexKey(last + 1), pace, (row) => {
      keys.add(keyOfSlotIndex(row.key).toString('latin1'));
      return keys.size < MAX_KEYS;
    });
    if (!more) return null;
  }
  return keys;
}

/** Bounds the index keys held in memory. */
const MAX_KEYS = 100_000;

function listedRecord(slot: number, row: Buffer, value: Buffer, isIndexed: boolean): ListedRecord {
  const key = Buffer.from(row);
  if (headFault(key, value) !== null) return { slot, key, token: '', state: 'rotten', revision: 0, digest: '' };
  hashRecord(key, value);
  const digest = digestText(hash);
  const state = recordFault(key, value) !== null ? 'rotten' : isIndexed ? 'present' : 'unlisted';
  return { slot, key, token: '', state, revision: revisionOf(value), digest };
}

async function listIdempotency(
  reader: ScanSource,
  slots: SlotRanges,
  pace: ScanPace,
  listing: Listing,
): Promise<boolean> {
  const add = (row: EngineRow): boolean => {
    const id = idOfIdempotencyRow(row.key);
    // The key of a corrupt record cannot be trusted.
    if (idempotencyFault(id, row.value) !== null) return true;
    const { slot, key, idempotencyKey } = parseIdempotencyId(id);
    hashIdempotency(id, row.value);
    const digest = digestText(hash);
    return listing.add({ slot, key: Buffer.from(key), token: idempotencyKey, state: 'present', revision: 0, digest });
  };
  for (const [first, last] of slots)
    if (!(await eachRow(reader, idempotencyStart(first), idempotencyStart(last + 1), pace, add))) return false;
  const addPacked = (pack: EngineRow): boolean =>
    rowFault(pack.key, pack.value) !== null ||
    unpack(pack, reader.eras, (slot) => containsSlot(slots, slot)).every(add);
  return eachRow(reader, tableStart(Table.Pack), tableStart(Table.Pack + 1), pace, addPacked);
}
