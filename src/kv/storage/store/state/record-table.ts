/**
 * Reads, writes and removes records and idempotency records, keeping the indexes, slot totals and
 * idempotency filter consistent with them. A parameter `old` is the row currently stored.
 */

import { ANY_REVISION, type KvRecord } from '../../../api/data/keys.ts';
import { reservedKindOf } from '../../../api/data/reserved-keys.ts';
import { CorruptStateError } from '../../../api/format/corrupt-state-error.ts';
import {
  hashIdempotency,
  type IdempotencyId,
  idempotencyExpires,
  idempotencyFault,
} from '../../../api/format/idempotency-codec.ts';
import {
  decodeCheckedRecord,
  decodeRecord,
  expiresOf,
  hashRecord,
  headFault,
  revisionOf,
} from '../../../api/format/record-codec.ts';
import {
  consumerIndexKey,
  encodeKeyExpiry,
  INDEX_VALUE,
  idempotencyRowKeyOf,
  idOfIdempotencyRow,
  keyExpiryKey,
  packKey,
  recordKey,
  slotIndexKey,
  Table,
  tableStart,
} from '../format/key-layout.ts';
import { isIndexedConsumer } from './consumer-index.ts';
import type { StoreState } from './store-state.ts';

const NO_VALUE = Buffer.alloc(0);
const READ_BYTES = 1024 * 1024;
const LARGE_RECORDS_PER_READ = 32;

/**
 * Returns how many records to fetch at once from slots holding `bytes` in total. The average size is no guide to memory
 * use, because a few large values may be adjacent among many small ones.
 */
export const recordsPerRead = (bytes: number): number =>
  bytes <= READ_BYTES ? Number.POSITIVE_INFINITY : LARGE_RECORDS_PER_READ;

export const SLOT_INDEX_ROWS = {
  gte: tableStart(Table.SlotIndex),
  lt: tableStart(Table.SlotIndex + 1),
  value: INDEX_VALUE,
};

/** Reads a record and verifies its header. Throws `CorruptStateError`. */
export function readRecord(state: StoreState, key: Uint8Array, rowKey: Uint8Array): Buffer | undefined {
  const row = checked(key, state.rows.get(rowKey));
  state.bytesRead += row?.length ?? 0;
  return row;
}

/** Like `readRecord`, but does not fill the row cache. For bulk operations. */
export function peekRecord(state: StoreState, key: Uint8Array, rowKey: Uint8Array): Buffer | undefined {
  return checked(key, state.rows.peek(rowKey));
}

/**
 * Reads a record for a query, whether or not it has expired. If it has `knownRevision` (see `GetRequest`), its value is
 * neither copied nor checksummed. Throws `CorruptStateError`.
 */
export function queryRecord({ rows }: StoreState, key: Uint8Array, knownRevision: number): KvRecord | undefined {
  const rowKey = recordKey(key);
  if (knownRevision !== 0) {
    const row = checked(key, rows.loader?.borrow(rowKey) ?? rows.get(rowKey));
    const record = row && decodeRecord(row);
    if (knownRevision === ANY_REVISION || knownRevision === record?.revision)
      return record && { ...record, value: NO_VALUE, omittedBytes: record.value.length };
  }
  const row = rows.get(rowKey);
  return row && decodeCheckedRecord(key, row);
}

function checked(key: Uint8Array, row: Buffer | undefined): Buffer | undefined {
  if (row === undefined) return undefined;
  const fault = headFault(key, row);
  if (fault !== null) throw new CorruptStateError(fault);
  return row;
}

/** True if the record has expired by `clockMs`. */
export function isDue(clockMs: number, row: Buffer): boolean {
  const expiresMs = expiresOf(row);
  return expiresMs !== 0 && expiresMs <= clockMs;
}

export function putRecord(
  state: StoreState,
  slot: number,
  key: Uint8Array,
  rowKey: Buffer,
  old: Buffer | undefined,
  row: Buffer,
): void {
  const { rows, slots } = state;
  const expiresMs = expiresOf(row);
  if (old === undefined) {
    rows.put(slotIndexKey(slot, key), INDEX_VALUE);
  } else {
    const beforeMs = expiresOf(old);
    if (beforeMs !== 0 && beforeMs !== expiresMs) rows.delete(keyExpiryKey(beforeMs, key));
    hashRecord(key, old);
    slots.subtract(slot, key.length + old.length, true);
  }
  rows.put(rowKey, row);
  // Not only for a new key: it may have been created below feature level 6.
  if (isIndexedConsumer(state, key)) rows.put(consumerIndexKey(key), INDEX_VALUE);
  if (expiresMs !== 0) {
    rows.put(keyExpiryKey(expiresMs, key), encodeKeyExpiry(slot, revisionOf(row)));
    state.due[reservedKindOf(key)]!.rowAdded(expiresMs);
  }
  hashRecord(key, row);
  slots.add(slot, key.length + row.length, true);
  state.quotaCounts.changed(slot, key, old, row);
}

export function removeRecord(state: StoreState, slot: number, key: Uint8Array, rowKey: Buffer, old: Buffer): void {
  const { rows, slots } = state;
  rows.delete(rowKey);
  rows.delete(slotIndexKey(slot, key));
  if (isIndexedConsumer(state, key)) rows.delete(consumerIndexKey(key));
  const expiresMs = expiresOf(old);
  if (expiresMs !== 0) rows.delete(keyExpiryKey(expiresMs, key));
  hashRecord(key, old);
  slots.subtract(slot, key.length + old.length, true);
  state.quotaCounts.changed(slot, key, old, undefined);
}

/** An idempotency record's id, with the key of its row. */
export interface IdempotencyPlace extends IdempotencyId {
  readonly rowKey: Buffer;
  readonly id: Buffer;
}

export function idempotencyPlace(slot: number, key: Buffer, idempotencyKey: string): IdempotencyPlace {
  const rowKey = idempotencyRowKeyOf(key, idempotencyKey, slot);
  return { slot, key, idempotencyKey, rowKey, id: idOfIdempotencyRow(rowKey) };
}

/** Returns the keys of the rows that `readIdempotency` may read. */
export const idempotencyRowKeys = (key: Uint8Array, idempotencyKey: string): Buffer[] => [
  idempotencyRowKeyOf(key, idempotencyKey),
  packKey(idempotencyKey),
];

/** Reads and verifies an idempotency record, unless the filter rules it out. Throws `CorruptStateError`. */
export function readIdempotency(state: StoreState, place: IdempotencyPlace, mayBePacked = true): Buffer | undefined {
  const { slot, key, idempotencyKey, rowKey, id } = place;
  if (!state.idempotencyFilter.mayContain(key, idempotencyKey)) return undefined;
  // A record is rarely read twice, so it would only evict others from the cache.
  const row = state.rows.peek(rowKey) ?? (mayBePacked ? state.packs.find(slot, key, idempotencyKey) : undefined);
  if (row === undefined) return undefined;
  const fault = idempotencyFault(id, row);
  if (fault !== null) throw new CorruptStateError(fault);
  return row;
}

export function putIdempotency(state: StoreState, place: IdempotencyPlace, old: Buffer | undefined, row: Buffer): void {
  const { slot, key, idempotencyKey, rowKey, id } = place;
  if (old !== undefined) removeIdempotency(state, place, old);
  if (!state.packs.tryAdd(key, idempotencyKey, row)) state.rows.put(rowKey, row);
  state.idempotencyFilter.add(key, idempotencyKey, idempotencyExpires(row));
  hashIdempotency(id, row);
  state.slots.add(slot, id.length + row.length, false);
}

export function removeIdempotency(state: StoreState, place: IdempotencyPlace, old: Buffer): void {
  if (state.rows.peek(place.rowKey) === undefined) state.packs.remove(place.key, place.idempotencyKey);
  else state.rows.delete(place.rowKey);
  subtractIdempotency(state, place.slot, place.id, old);
}

/** Accounts for a record that is no longer stored. */
export function subtractIdempotency(state: StoreState, slot: number, id: Buffer, old: Buffer): void {
  state.idempotencyFilter.remove(idempotencyExpires(old));
  hashIdempotency(id, old);
  state.slots.subtract(slot, id.length + old.length, false);
}
