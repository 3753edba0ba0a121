/**
 * The row keys of the storage engine, layout version 2. Numbers in keys are big-endian so that rows sort by them.
 * Functions that extract bytes from a row key return views.
 *
 *   0x00 ...                reserved for the Raft runtime
 *   0x01                    layout version, revision, clock, feature level (store-state.ts)
 *   0x02 block:u8           migration state of 256 slots (slot-control.ts)
 *   0x03 block:u8           totals of 256 slots (totals-table.ts)
 *   0x04 move:u64           freeze or install receipt (receipts.ts)
 *   0x05 number:u64         totals journal (totals-table.ts)
 *   0x07                    handoff vector (handoffs.ts)
 *   0x08                    read-only prefixes (read-only-table.ts)
 *   0x09                    departures of slots (departures.ts)
 *   0x0e                    marker of unowned rows; local to the replica (unowned-rows.ts)
 *   0x10 key                record (record-codec.ts)
 *   0x11 slot:u16 key       slot index; value ignored, written when the key is created
 *   0x12 id                 idempotency record (idempotency-codec.ts)
 *   0x13 time_ms:u64 key    key expiry index; value slot:u16 revision:f64, little-endian. For a reserved key, the first
 *                           byte of the time is its kind, so that each kind can be scanned by itself.
 *   0x14                    retired
 *   0x15 subject            dirty key; value revision:f64 crc:u32 (change-table.ts)
 *   0x16 subject            tombstone; same value
 *   0x17 home:u32 index:u64 prepared part of a transaction (txn-table.ts)
 *   0x18 home:u32 index:u64 transaction record (txn-table.ts). For a shared commit, both keys end in serial:u32.
 *   0x1b [number:u64]       change history (history.ts)
 *   0x1c key                consumer index; value ignored (consumer-index.ts)
 *   0x1d idempotency_key    pack of idempotency records (packs.ts)
 *   0x1e time_ms:u64 idempotency_key    pack expiry index; value ignored
 *
 *   id      := slot:u16 key_length:u16 key idempotency_key
 *   subject := slot:u16 kind:u8 key_length:u16 key idempotency_key
 *   idempotency_key := ascii
 */

import { slotOfKey } from '../../../../shardctrl/index.ts';
import { reservedKindOf } from '../../../api/data/reserved-keys.ts';
import { idempotencyId } from '../../../api/format/idempotency-codec.ts';
import type { TxnId } from './txn-types.ts';

export const LAYOUT_VERSION = 2;

export const Table = {
  Meta: 0x01,
  Control: 0x02,
  Totals: 0x03,
  Receipt: 0x04,
  TotalsJournal: 0x05,
  Handoffs: 0x07,
  ReadOnly: 0x08,
  Departures: 0x09,
  Unowned: 0x0e,
  Record: 0x10,
  SlotIndex: 0x11,
  Idempotency: 0x12,
  KeyExpiry: 0x13,
  DirtyKey: 0x15,
  Tombstone: 0x16,
  TxnPrepared: 0x17,
  TxnRecord: 0x18,
  History: 0x1b,
  ConsumerIndex: 0x1c,
  Pack: 0x1d,
  PackExpiry: 0x1e,
} as const;
export type Table = (typeof Table)[keyof typeof Table];

/**
 * The value of an index row whose key says everything. The LevelDB binding leaks 32 bytes for each empty value that it
 * writes (`DisposeSliceBuffer` in classic-level 3.0.0), so it has one byte.
 */
export const INDEX_VALUE: Buffer = Buffer.alloc(1);

export const META_KEY: Buffer = Buffer.from([Table.Meta]);

/** Returns a table's lower bound. `tableStart(table + 1)` is its upper bound. */
export const tableStart = (table: number): Buffer => Buffer.from([table]);

export const controlKey = (block: number): Buffer => Buffer.from([Table.Control, block]);

export const totalsKey = (block: number): Buffer => Buffer.from([Table.Totals, block]);

function numberedKey(table: Table, number: number): Buffer {
  const row = Buffer.allocUnsafe(9);
  row[0] = table;
  writeCount(row, 1, number);
  return row;
}

export const journalKey = (number: number): Buffer => numberedKey(Table.TotalsJournal, number);

export const numberOfJournal = (row: Buffer): number => readCount(row, 1);

export const receiptKey = (move: number): Buffer => numberedKey(Table.Receipt, move);

export const historyKey = (number: number): Buffer => numberedKey(Table.History, number);

export function txnKey(table: Table, { home, index, serial }: TxnId): Buffer {
  const row = Buffer.allocUnsafe(serial === undefined ? 13 : 17);
  row[0] = table;
  row.writeUInt32BE(home, 1);
  writeCount(row, 5, index);
  if (serial !== undefined) row.writeUInt32BE(serial, 13);
  return row;
}

/** Writes a safe integer as a big-endian u64. */
function writeCount(row: Buffer, at: number, value: number): void {
  row.writeUInt32BE(Math.floor(value / 0x1_0000_0000), at);
  row.writeUInt32BE(value % 0x1_0000_0000, at + 4);
}

const readCount = (row: Buffer, at: number): number => row.readUInt32BE(at) * 0x1_0000_0000 + row.readUInt32BE(at + 4);

export function recordKey(key: Uint8Array): Buffer {
  const row = Buffer.allocUnsafe(1 + key.length);
  row[0] = Table.Record;
  row.set(key, 1);
  return row;
}

export const keyOfRecord = (row: Buffer): Buffer => row.subarray(1);

const NO_KEY = Buffer.alloc(0);

export function slotIndexKey(slot: number, key: Uint8Array = NO_KEY): Buffer {
  const row = Buffer.allocUnsafe(3 + key.length);
  row[0] = Table.SlotIndex;
  row[1] = slot >>> 8;
  row[2] = slot & 0xff;
  row.set(key, 3);
  return row;
}

export const slotOfIndex = (row: Buffer): number => row.readUInt16BE(1);

export const keyOfSlotIndex = (row: Buffer): Buffer => row.subarray(3);

export const consumerIndexKey = (key: Uint8Array): Buffer => Buffer.concat([tableStart(Table.ConsumerIndex), key]);

export const keyOfConsumerIndex = (row: Buffer): Buffer => row.subarray(1);

/** Returns the row key of the idempotency record for a key and an idempotency key. */
export function idempotencyRowKeyOf(key: Uint8Array, idempotencyKey: string, slot = slotOfKey(key)): Buffer {
  const row = idempotencyId(slot, key, idempotencyKey, 1);
  row[0] = Table.Idempotency;
  return row;
}

/** Returns the lower bound of a slot's idempotency records. */
export const idempotencyStart = (slot: number): Buffer => Buffer.from([Table.Idempotency, slot >>> 8, slot & 0xff]);

export const idOfIdempotencyRow = (row: Buffer): Buffer => row.subarray(1);

export function keyExpiryKey(timeMs: number, key: Uint8Array = NO_KEY, kind = reservedKindOf(key)): Buffer {
  const row = Buffer.allocUnsafe(9 + key.length);
  row[0] = Table.KeyExpiry;
  writeCount(row, 1, timeMs);
  row[1] = kind;
  row.set(key, 9);
  return row;
}

export const packKey = (idempotencyKey: string): Buffer =>
  Buffer.from(String.fromCharCode(Table.Pack) + idempotencyKey, 'latin1');

export const idempotencyKeyOfPack = (row: Buffer): string => row.toString('latin1', 1);

export const packExpiryKey = (timeMs: number, idempotencyKey = ''): Buffer =>
  Buffer.concat([numberedKey(Table.PackExpiry, timeMs), Buffer.from(idempotencyKey, 'latin1')]);

export const timeOfExpiry = (row: Buffer): number => row[2]! * 2 ** 48 + row.readUIntBE(3, 6);
/** Returns the key in a row key of the key expiry index, or the idempotency key in one of the pack expiry index. */
export const subjectOfExpiry = (row: Buffer): Buffer => row.subarray(9);

export function encodeKeyExpiry(slot: number, revision: number): Buffer {
  const value = Buffer.allocUnsafe(10);
  value.writeUInt16LE(slot, 0);
  value.writeDoubleLE(revision, 2);
  return value;
}

/** Decodes the value of a key expiry row. Returns null if it has the wrong length. */
export function decodeKeyExpiry(value: Buffer): { readonly slot: number; readonly revision: number } | null {
  if (value.length !== 10) return null;
  return { slot: value.readUInt16LE(0), revision: value.readDoubleLE(2) };
}

/** Returns the slot of a record, an idempotency record or one of their index rows, and null for any other row. */
export function slotOfRow(row: Buffer): number | null {
  switch (row[0]) {
    case Table.Record:
      return slotOfKey(keyOfRecord(row));
    case Table.ConsumerIndex:
      return slotOfKey(keyOfConsumerIndex(row));
    case Table.KeyExpiry:
      return slotOfKey(subjectOfExpiry(row));
    case Table.SlotIndex:
    case Table.Idempotency:
      return row.length < 3 ? null : row.readUInt16BE(1);
    default:
      return null;
  }
}

/** Returns the smallest key greater than `key`. */
export function keyAfter(key: Uint8Array): Buffer {
  const next = Buffer.alloc(key.length + 1);
  next.set(key);
  return next;
}
