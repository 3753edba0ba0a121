/**
 * The primitives under writes, expiry, pages and purges: a record and an idempotency record come and go together with their
 * index rows, their expiry rows and their share of the slot's sums. Nothing else touches these rows.
 */
import { CorruptStateError } from '../format/corrupt-state-error.js';
import { hashIdempotency, idempotencyExpires, idempotencyFault } from '../format/idempotency-codec.js';
import {
  encodeKeyExpiry,
  idempotencyExpiryKey,
  idempotencyRowKey,
  keyExpiryKey,
  slotIndexKey,
} from '../format/key-layout.js';
import { expiresOf, hashRecord, headFault, revisionOf } from '../format/record-codec.js';
import type { StoreState } from './store-state.js';

const EMPTY = Buffer.alloc(0);
const READ_BYTES = 1024 * 1024;
/** With values as large as they may be. */
const LARGE_RECORDS_PER_READ = 32;

/**
 * How many records to read at once, of slots that hold so many bytes. It is all in memory then, and the average of a slot says
 * nothing of records that lie side by side: a hundred images may be among a million names.
 */
export const recordsPerRead = (bytes: number): number =>
  bytes <= READ_BYTES ? Number.POSITIVE_INFINITY : LARGE_RECORDS_PER_READ;

/** The key's record, its head checked. Throws `DamagedState` (F38). */
export function readRecord(state: StoreState, key: Uint8Array, rowKey: Uint8Array): Buffer | undefined {
  return checked(key, state.rows.get(rowKey));
}

/** The same, of one of many that come by, and that nobody has asked for. */
export function peekRecord(state: StoreState, key: Uint8Array, rowKey: Uint8Array): Buffer | undefined {
  return checked(key, state.rows.peek(rowKey));
}

function checked(key: Uint8Array, row: Buffer | undefined): Buffer | undefined {
  if (row === undefined) return undefined;
  const fault = headFault(key, row);
  if (fault !== null) throw new CorruptStateError(fault);
  return row;
}

/** True if the record's time has come by the replicated clock. */
export function isDue(state: StoreState, row: Buffer): boolean {
  const expiresMs = expiresOf(row);
  return expiresMs !== 0 && expiresMs <= state.clockMs;
}

/** `old` is what `readRecord` gave for the key. */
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
    rows.put(slotIndexKey(slot, key), EMPTY);
  } else {
    const beforeMs = expiresOf(old);
    if (beforeMs !== 0 && beforeMs !== expiresMs) rows.delete(keyExpiryKey(beforeMs, key));
    hashRecord(key, old);
    slots.subtract(slot, key.length + old.length, true);
  }
  rows.put(rowKey, row);
  if (expiresMs !== 0) {
    rows.put(keyExpiryKey(expiresMs, key), encodeKeyExpiry(slot, revisionOf(row)));
    state.due.keys.rowAdded(expiresMs);
  }
  hashRecord(key, row);
  slots.add(slot, key.length + row.length, true);
}

/** `old` is what `readRecord` gave for the key. */
export function removeRecord(state: StoreState, slot: number, key: Uint8Array, rowKey: Buffer, old: Buffer): void {
  const { rows, slots } = state;
  rows.delete(rowKey);
  rows.delete(slotIndexKey(slot, key));
  const expiresMs = expiresOf(old);
  if (expiresMs !== 0) rows.delete(keyExpiryKey(expiresMs, key));
  hashRecord(key, old);
  slots.subtract(slot, key.length + old.length, true);
}

/** The idempotency record of a place, checked. Throws `DamagedState`. */
export function readIdempotency(state: StoreState, id: Uint8Array): Buffer | undefined {
  const row = state.rows.get(idempotencyRowKey(id));
  if (row === undefined) return undefined;
  const fault = idempotencyFault(id, row);
  if (fault !== null) throw new CorruptStateError(fault);
  return row;
}

/** `old` is what `readIdempotency` gave for the place. */
export function putIdempotency(
  state: StoreState,
  slot: number,
  id: Uint8Array,
  old: Buffer | undefined,
  row: Buffer,
): void {
  if (old !== undefined) removeIdempotency(state, slot, id, old);
  const expiresMs = idempotencyExpires(row);
  state.rows.put(idempotencyRowKey(id), row);
  state.rows.put(idempotencyExpiryKey(expiresMs, id), EMPTY);
  state.due.idempotency.rowAdded(expiresMs);
  hashIdempotency(id, row);
  state.slots.add(slot, id.length + row.length, false);
}

/** `old` is what `readIdempotency` gave for the place. */
export function removeIdempotency(state: StoreState, slot: number, id: Uint8Array, old: Buffer): void {
  state.rows.delete(idempotencyRowKey(id));
  state.rows.delete(idempotencyExpiryKey(idempotencyExpires(old), id));
  hashIdempotency(id, old);
  state.slots.subtract(slot, id.length + old.length, false);
}
